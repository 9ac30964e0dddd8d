import { existsSync } from 'node:fs'
import type { HostConfig } from 'dockerode'
import type { ContainerGpuLimits, GpuAccess } from '../../model/gpu.ts'
import type { Variables } from '../../model/task.ts'
import type { EngineInfo } from '../containers/engine.ts'
import type { Mount } from '../task-dirs.ts'
import { driverMounts, gpuEnvironment, gpuNodes, gpuSelection } from './injection.ts'

/** Where an engine's default runtime is NVIDIA's, an image could take all GPUs with this variable. */
const TOOLKIT_OFF = { NVIDIA_VISIBLE_DEVICES: 'void' }
/** With these an image could claim other devices, such as InfiniBand, which gives network access. */
const ONLY_GPUS = {
  NVIDIA_MOFED: 'disabled',
  NVIDIA_GDS: 'disabled',
  NVIDIA_GDRCOPY: 'disabled',
  NVIDIA_NVSWITCH: 'disabled'
}
/** Without `video` the toolkit leaves out the libraries of NVENC and NVDEC. */
const TOOLKIT_CAPABILITIES = ['gpu', 'compute', 'utility', 'video']
const TOOLKIT_HOOKS = ['/usr/bin', '/usr/local/bin'].map(directory => `${directory}/nvidia-container-runtime-hook`)

interface EngineEdits {
  readonly env: Variables
  readonly mounts: readonly Mount[]
  readonly hostConfig: HostConfig
}

/**
 * Container settings that expose these GPUs. Podman's Docker API before 5.4 silently drops device requests, even for
 * CDI names, so plain devices and mounts are used except with NVIDIA's toolkit under Docker.
 * @param env the container's environment, including its image's
 */
export function engineGpuEdits(gpus: readonly GpuAccess[], engine: EngineInfo, env: Variables): EngineEdits {
  if (gpus.length === 0) return { env: TOOLKIT_OFF, mounts: [], hostConfig: {} }
  const nodes = gpuNodes(gpus)
  const devices: HostConfig = {
    Devices: nodes.map(node => ({ PathOnHost: node.hostPath, PathInContainer: node.path, CgroupPermissions: 'rw' })),
    GroupAdd: [...new Set(nodes.flatMap(({ group }) => (group === undefined ? [] : String(group))))]
  }
  if (usesToolkit(gpus, engine)) {
    const request = { Driver: '', DeviceIDs: gpus.map(({ id }) => id), Capabilities: [TOOLKIT_CAPABILITIES] }
    return {
      env: { ...gpuSelection(gpus, 'own'), ...ONLY_GPUS },
      mounts: [],
      // a reload of systemd revokes the devices that only the toolkit's hook has allowed
      hostConfig: { ...devices, DeviceRequests: [request] }
    }
  }
  return { env: { ...gpuEnvironment(gpus, env), ...TOOLKIT_OFF }, mounts: driverMounts(gpus), hostConfig: devices }
}

/** @param engine undefined for containers without one */
export function containerGpuLimits(
  gpus: readonly GpuAccess[],
  engine: EngineInfo | undefined,
  needsEngine = false
): ContainerGpuLimits {
  if (engine !== undefined && usesToolkit(gpus, engine)) return {}
  if (gpus.some(({ vendor, driverFiles }) => vendor === 'nvidia' && !('lib/libcuda.so.1' in driverFiles)))
    return { obstacle: 'libcuda.so.1 was not found; run "sudo nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml"' }
  if (engine === undefined && (needsEngine || gpus.some(({ sharesNodes }) => sharesNodes)))
    return { obstacle: 'that needs Docker or Podman here' }
  const losesGroups = engine === undefined ? process.getuid?.() === 0 : engine.rootless || engine.remapped
  const restricted = gpuNodes(gpus).find(({ group }) => group !== undefined && (losesGroups || group === 0))
  if (restricted !== undefined) return { obstacle: `their user cannot open ${restricted.hostPath}; give it mode 0666` }
  // see GPU_PROC_ARGS
  return { ownerOnly: engine === undefined }
}

function usesToolkit(gpus: readonly GpuAccess[], { name, runtimes }: EngineInfo): boolean {
  if (name !== 'docker' || gpus[0]?.vendor !== 'nvidia') return false
  return runtimes.includes('nvidia') || TOOLKIT_HOOKS.some(existsSync)
}
