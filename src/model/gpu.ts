/** Model names, one device each, or a number of devices of any model. */
export type GpuRequest = readonly string[] | number

export function gpuCountOf(request: GpuRequest = 0): number {
  return typeof request === 'number' ? request : request.length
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
