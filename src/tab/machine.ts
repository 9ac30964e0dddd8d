// What a tab knows and offers of its machine.
import pyodide from 'pyodide/package.json' with { type: 'json' }
import { lenderCredit } from '../ledger/payment-channel.ts'
import { numericClassOf } from '../model/machine.ts'
import { type OwnerRules, PROFILE_RULES } from '../model/owner-rules.ts'
import { TAB_DISK_GIB, TAB_MEMORY_MIB } from '../model/tab-support.ts'
import { MIN_APP_MEMORY_MIB } from '../model/task.ts'
import type { Machine, WorkerConfig } from '../worker/state.ts'
import type { WorkerSettings } from './messages.ts'

/** The volunteer limits a tab by its slots alone. Apps and inputs count as disk, although they are in memory. */
export const TAB_RULES: OwnerRules = {
  ...PROFILE_RULES.always,
  inUse: { cpu: 100, memory: 100 },
  idle: { cpu: 100, memory: 100 },
  diskGib: TAB_DISK_GIB
}

export function maxSlots(): number {
  return Math.max(1, navigator.hardwareConcurrency)
}

/** The resources to offer for the volunteer's choice, which may be any number. */
export function resourcesFor(slots: number): Pick<Machine, 'cores' | 'memoryMiB'> {
  const cores = Math.max(1, Math.min(maxSlots(), Math.floor(slots) || 1))
  // only in Chromium over HTTPS
  const { deviceMemory: gib = Infinity } = navigator as { readonly deviceMemory?: number }
  return { cores, memoryMiB: Math.min((gib * 1024) / 2, Math.max(TAB_MEMORY_MIB, cores * MIN_APP_MEMORY_MIB)) }
}

export function tabConfig({ coordinator, invitationId, choices }: WorkerSettings): WorkerConfig {
  const { cores, memoryMiB } = resourcesFor(choices.slots)
  const cpuModel = browserName()
  return {
    slots: maxSlots(),
    cores,
    memoryMiB,
    priceLevel: 1000,
    isolation: 'browser',
    operator: '',
    name: cpuModel,
    ...choices.names,
    lentTo: new Map([[coordinator, { name: '', invitation: invitationId }]]),
    creditLimit: lenderCredit(cores),
    numericClass: numericClassOf({
      arch: hasNegativeNan() ? 'x64' : 'arm64',
      cpu: 'browser',
      gpus: [],
      interpreters: { 'python-wasm': pyodide.version }
    }),
    hardware: {
      cores: maxSlots(),
      cpuModel,
      arch: 'wasm32',
      platform: 'browser',
      memoryMiB,
      memoryAvailableMiB: memoryMiB,
      diskFreeMiB: TAB_DISK_GIB * 1024,
      gpus: []
    }
  }
}

function browserName(): string {
  const name = ['Firefox', 'Edg', 'Chrome', 'Safari'].find(it => navigator.userAgent.includes(`${it}/`))
  return name === 'Edg' ? 'Edge' : (name ?? 'browser')
}

/** (func (export "f") (param f64) (result i64) (i64.reinterpret_f64 (f64.div (local.get 0) (local.get 0)))) */
const SELF_QUOTIENT = 'AGFzbQEAAAABBgFgAXwBfgMCAQAHBQEBZgAACgoBCAAgACAAo70L'

/** The sign of the NaN from 0/0 is all that tells CPUs apart in WebAssembly: x86 sets it, and Arm does not. */
function hasNegativeNan(): boolean {
  const module = new WebAssembly.Module(Uint8Array.from(atob(SELF_QUOTIENT), char => char.charCodeAt(0)))
  const bitsOfQuotient = new WebAssembly.Instance(module).exports['f'] as (value: number) => bigint
  return bitsOfQuotient(0) < 0n
}
