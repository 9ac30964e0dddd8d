import { type Manifest, ManifestSchema } from './block.ts'
import { gpuSelector } from './gpu-selection.ts'
import type { GpuRequest } from './gpu.ts'

/** The GPUs that a manifest asks for. `gpu_models` and `min_gpu_memory` apply to each of them, and imply one. */
export function gpuRequestOf({ device_requirements: device }: Manifest): GpuRequest | undefined {
  const { gpu, gpu_models: models = [], min_gpu_memory: minGib = 0 } = device
  const isChoice = Array.isArray(gpu) && gpu.length > 1 && new Set(gpu).size === gpu.length
  if (isChoice) return [gpuSelector(gpu, minGib)]
  if (typeof gpu === 'number' && gpu > 0 && gpu < 1) return [gpuSelector(models, minGib, gpu)]
  if (models.length === 0 && minGib === 0) return gpu
  if (Array.isArray(gpu) && gpu.length > 0) return gpu.map(model => gpuSelector([model], minGib))
  const count = typeof gpu === 'number' ? gpu : 1
  return Array.from({ length: count }, () => gpuSelector(models, minGib))
}

const KNOWN_KEYS = Object.keys(ManifestSchema.properties.device_requirements.properties)
const MAX_LISTED_KEYS = 5
const MAX_KEY_CHARS = 40

/** Warns about requirements that placement ignores. They are no error, because ByteNite's manifests can have any. */
export function requirementWarnings({ name, device_requirements: device }: Manifest): readonly string[] {
  const unknown = Object.keys(device).filter(key => !KNOWN_KEYS.includes(key))
  if (unknown.length === 0) return []
  const listed = unknown.slice(0, MAX_LISTED_KEYS).map(key => JSON.stringify(key.slice(0, MAX_KEY_CHARS)))
  return [
    `device_requirements of ${name} has ${listed.join(', ')}, which Nightshift does not know and ignores; ` +
      `the keys are ${KNOWN_KEYS.join(', ')}`
  ]
}
