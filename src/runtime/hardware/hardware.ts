import os from 'node:os'
import { cpu } from 'systeminformation/cpu'
import type { Hardware } from '../../model/machine.ts'
import { freeBytes } from '../../fs/disk-reserve.ts'
import { MIB } from '../../model/units.ts'
import { raceTimeout } from '../../util/deadline.ts'
import { type CgroupLimits, cgroupLimits } from './cgroup-limits.ts'
import { probeGpus } from './gpus/probe.ts'
import { once } from '../../util/once.ts'

/** Probe timeout, after which a fallback value is used. */
const PROBE_TIMEOUT_MS = 5_000

const NO_LIMITS: CgroupLimits = { quotaCores: Infinity, cpus: Infinity, memoryBytes: Infinity }

/** Previously probed values to reuse. */
type Known = Partial<Pick<Hardware, 'cpuModel' | 'gpus'>>

/**
 * Probes the hardware, honouring cgroup limits. Never throws.
 * @param path a directory on the disk to measure
 * @param timeoutMs timeout per probe, except for GPUs: their drivers are slow, and no fallback would be true
 */
export async function readHardware(path = '.', timeoutMs = PROBE_TIMEOUT_MS, known: Known = {}): Promise<Hardware> {
  const [cpuModel, gpus, limits, diskFreeMiB] = await Promise.all([
    known.cpuModel ?? bounded(probeCpu(), fallbackCpu(), timeoutMs),
    known.gpus ?? probeGpus().catch(() => []),
    bounded(cgroupLimits(), NO_LIMITS, timeoutMs),
    bounded(probeDisk(path), 0, timeoutMs)
  ])
  const memoryBytes = Math.min(os.totalmem(), limits.memoryBytes)
  return {
    cores: coresWithin(limits, os.availableParallelism()),
    cpuModel: cpuModel === '' ? fallbackCpu() : cpuModel,
    arch: process.arch,
    platform: process.platform,
    memoryMiB: Math.floor(memoryBytes / MIB),
    memoryAvailableMiB: Math.floor(Math.min(memoryBytes, os.freemem(), process.availableMemory()) / MIB),
    diskFreeMiB,
    gpus
  }
}

/**
 * Usable cores, rounded down to two decimals.
 * @param schedulable CPUs in the affinity mask
 */
export function coresWithin({ quotaCores, cpus }: CgroupLimits, schedulable: number): number {
  return Math.max(0.01, Math.floor(Math.min(quotaCores, cpus, schedulable) * 100) / 100)
}

/** Cached, because it spawns several programs. */
const describeCpu = once(cpu)

async function probeCpu(): Promise<string> {
  const { manufacturer, brand } = await describeCpu()
  return `${manufacturer} ${brand}`.trim()
}

function fallbackCpu(): string {
  return os.cpus()[0]?.model.trim() ?? 'unknown'
}

async function probeDisk(path: string): Promise<number> {
  return Math.floor((await freeBytes(path)) / MIB)
}

async function bounded<T>(probe: Promise<T>, fallback: T, timeoutMs: number): Promise<T> {
  const result = probe.catch(() => fallback)
  return await raceTimeout(result, timeoutMs, fallback)
}

/** CPU flags that each level of x86-64 adds to the one below, in Linux's spelling. */
const X86_LEVELS: readonly (readonly string[])[] = [
  ['cx16', 'lahf_lm', 'popcnt', 'sse4_1', 'sse4_2', 'ssse3'],
  ['abm', 'avx', 'avx2', 'bmi1', 'bmi2', 'f16c', 'fma', 'movbe'],
  ['avx512f', 'avx512bw', 'avx512cd', 'avx512dq', 'avx512vl']
]

/** arm64 features that numeric libraries dispatch on. */
const ARM_FEATURES = ['asimd', 'asimddp', 'bf16', 'i8mm', 'sve', 'sve2', 'sme']

/**
 * CPU vendor and microarchitecture level, e.g. `AuthenticAMD v3`, which determine the code paths of numeric libraries.
 * Falls back to the CPU model, since identical models dispatch alike. Never throws.
 */
export async function readCpuLevel(arch: string, cpuModel: string): Promise<string> {
  try {
    const { vendor, flags } = await describeCpu()
    return cpuLevel(arch, vendor, flags) ?? cpuModel
  } catch {
    return cpuModel
  }
}

/** Undefined if the /proc/cpuinfo flags are inconclusive. */
export function cpuLevel(arch: string, vendor: string, flags: string): string | undefined {
  const has = new Set(flags.toLowerCase().split(/\s+/))
  if (arch === 'arm64') {
    const features = ARM_FEATURES.filter(feature => has.has(feature))
    return features.length === 0 ? undefined : `${vendor} ${features.join('+')}`.trim()
  }
  if (arch !== 'x64' || !has.has('sse2')) return undefined
  const missing = X86_LEVELS.findIndex(level => !level.every(flag => has.has(flag)))
  return `${vendor} v${missing === -1 ? X86_LEVELS.length + 1 : missing + 1}`.trim()
}
