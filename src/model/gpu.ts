import { Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { MIN_GPU_SHARE, pickGpus, type SelectableGpu, sharesOf } from './gpu-selection.ts'

/** Selectors, one device each, or a number of devices of any model. A number below 1 is a share of one device. */
export type GpuRequest = readonly string[] | number

export const GPU_AMOUNT_RULE = `a whole number up to 16, or a share of one GPU from ${MIN_GPU_SHARE} to 1`

export const GpuAmount = Type.Union(
  [Type.Number({ minimum: MIN_GPU_SHARE, exclusiveMaximum: 1 }), Type.Integer({ minimum: 0, maximum: 16 })],
  { description: `GPUs for each task: ${GPU_AMOUNT_RULE}` }
)

export function isGpuAmount(value: number): boolean {
  return Value.Check(GpuAmount, value)
}

/** Floating-point tolerance for sums of shares. */
export const SHARE_EPSILON = 1e-6

/** What a job's requirements ask for. */
export function announcedGpus(needs: { readonly gpus: readonly string[]; readonly gpuCount: number }): GpuRequest {
  return needs.gpus.length > 0 ? needs.gpus : needs.gpuCount
}

export function offeredGpus(offer: {
  readonly gpus: readonly string[]
  readonly gpuMemory?: { readonly mib: readonly number[] }
}): readonly SelectableGpu[] {
  return offer.gpus.map((model, index) => ({ model, vramMiB: offer.gpuMemory?.mib[index] }))
}

/**
 * How many GPUs a task takes; a fraction for a share.
 * @param devices of its machine, on which a share also covers the memory that it reserves
 */
export function gpuCountOf(request: GpuRequest = 0, devices: readonly SelectableGpu[] = []): number {
  return sharesOf(request, pickGpus(devices, request)).reduce((sum, share) => sum + share, 0)
}

/** How many tasks with this request can run on the devices at a time. */
export function tasksOnGpus(request: GpuRequest, devices: readonly SelectableGpu[]): number {
  if (gpuCountOf(request) === 0) return Infinity
  let [tasks, left] = [0, devices]
  for (;;) {
    const picked = pickGpus(left, request)
    if (picked === undefined) return tasks
    tasks += tasksPerGpu(Math.max(...sharesOf(request, picked)))
    left = left.filter(device => !picked.includes(device))
  }
}

export function tasksPerGpu(share: number): number {
  return Math.floor((1 + SHARE_EPSILON) / share)
}

export interface DeviceNode {
  /** in a sandbox */
  readonly path: string
  readonly hostPath: string
  /** set unless every user may open it */
  readonly group?: number
}

/** What a task needs in order to use one GPU. */
export interface GpuAccess {
  readonly vendor: 'nvidia' | 'amd'
  /** unique on the machine: the UUID where there is one */
  readonly id: string
  /** among the vendor's devices that this process can open */
  readonly index: number
  /** its own, and the driver's control nodes */
  readonly nodes: readonly DeviceNode[]
  /** the nodes lead to all GPUs of the machine, as in WSL */
  readonly sharesNodes?: boolean
  /** host paths of the user-space driver, by `lib/SONAME`, `bin/NAME`, or an absolute path that must be kept */
  readonly driverFiles: Readonly<Record<string, string>>
}

/** Limits on the GPUs that a machine's containers can get. */
export interface ContainerGpuLimits {
  /** why they get none */
  readonly obstacle?: string
  /** only for jobs of the machine's owner */
  readonly ownerOnly?: boolean
}

export const VISIBLE_DEVICES = { nvidia: 'CUDA_VISIBLE_DEVICES', amd: 'ROCR_VISIBLE_DEVICES' } as const

/** Whether `env` selects this GPU, by index or UUID prefix. As in CUDA, the list ends at an entry such as -1. */
export function isGpuVisible(
  { vendor, id, index }: Pick<GpuAccess, 'vendor' | 'id' | 'index'>,
  env: Readonly<Record<string, string | undefined>>
): boolean {
  const list = env[VISIBLE_DEVICES[vendor]]
  if (list === undefined) return true
  for (const entry of list.split(',').map(text => text.trim().toLowerCase())) {
    if (!/^(\d+|gpu-.+)$/.test(entry)) return false
    if (Number(entry) === index || id.toLowerCase().startsWith(entry)) return true
  }
  return false
}
