import { posix } from 'node:path'
import type { DeviceNode, GpuAccess } from '../../model/gpu.ts'
import type { Variables } from '../../model/task.ts'

/** An image's root is read-only, so the driver is mounted here and found through search paths. */
const DRIVER_DIR = '/extra/gpu-driver'
export const DEFAULT_IMAGE_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

/** Drivers read their module's state, and the PCI and NUMA topology. */
const SYSFS = ['module', 'devices', 'bus/pci', 'class/drm', 'class/kfd', 'class/pci_bus', 'dev/char']

/**
 * The variables that select these GPUs. Runtimes number the devices that they can open, so a sandbox with only its own
 * counts from 0. UUIDs would be right everywhere, but programs such as vLLM parse the entries as integers.
 */
export function gpuSelection(gpus: readonly GpuAccess[], sees: 'all' | 'own'): Variables {
  const [first] = gpus
  if (first === undefined) return {}
  const ordinals = [...gpus.keys()].join()
  const indexes = sees === 'all' || first.sharesNodes === true ? gpus.map(({ index }) => index).join() : ordinals
  // By default CUDA puts the fastest device first. HIP applies its variables to what ROCr has left.
  return first.vendor === 'nvidia'
    ? { CUDA_VISIBLE_DEVICES: indexes, CUDA_DEVICE_ORDER: 'PCI_BUS_ID' }
    : { ROCR_VISIBLE_DEVICES: indexes, HIP_VISIBLE_DEVICES: ordinals, CUDA_VISIBLE_DEVICES: ordinals }
}

/** What to add to the environment `env` of a sandbox that has `gpuNodes` and `driverMounts`. */
export function gpuEnvironment(gpus: readonly GpuAccess[], env: Variables): Variables {
  const selection = gpuSelection(gpus, 'own')
  if (driverMounts(gpus).length === 0) return selection
  return {
    ...selection,
    // first, because an image may have stubs or another version of the driver
    LD_LIBRARY_PATH: [`${DRIVER_DIR}/lib`, env['LD_LIBRARY_PATH']].filter(Boolean).join(':'),
    PATH: `${env['PATH'] ?? DEFAULT_IMAGE_PATH}:${DRIVER_DIR}/bin`
  }
}

export function gpuNodes(gpus: readonly GpuAccess[]): DeviceNode[] {
  return [...new Map(gpus.flatMap(({ nodes }) => nodes.map(node => [node.path, node] as const))).values()]
}

export function driverMounts(gpus: readonly GpuAccess[]): { host: string; target: string; writable: false }[] {
  const files = new Map(gpus.flatMap(({ driverFiles }) => Object.entries(driverFiles)))
  return [...files].map(([name, host]) => ({ host, target: posix.resolve(DRIVER_DIR, name), writable: false }))
}

/** For bubblewrap, while /dev, /sys and /extra are still writable. */
export function gpuBindArgs(gpus: readonly GpuAccess[]): string[] {
  if (gpus.length === 0) return []
  return [
    ...gpuNodes(gpus).flatMap(({ hostPath, path }) => ['--dev-bind', hostPath, path]),
    ...SYSFS.flatMap(name => ['--ro-bind-try', `/sys/${name}`, `/sys/${name}`]),
    ...driverMounts(gpus).flatMap(({ host, target }) => ['--ro-bind', host, target])
  ]
}
