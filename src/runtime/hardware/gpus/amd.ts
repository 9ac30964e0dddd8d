import { join } from 'node:path'
import { isGpuVisible } from '../../../model/gpu.ts'
import type { Gpu } from '../../../model/machine.ts'
import { entriesOrNone, inGpuRoot, textOrEmpty, usableNode } from './host-files.ts'

const TOPOLOGY = '/sys/class/kfd/kfd/topology/nodes'

/**
 * The GPUs that ROCm can use, in its order. They are opt-in: many CPUs include one, and most jobs that ask for any GPU
 * need CUDA. Apps bring all of ROCm's user space, so there are no driver files.
 */
export async function amdGpus(): Promise<Gpu[]> {
  const directory = inGpuRoot(TOPOLOGY)
  const gpus: Gpu[] = []
  let index = 0
  for (const name of (await entriesOrNone(directory)).sort((a, b) => Number(a) - Number(b))) {
    const property = await readProperties(join(directory, name))
    if (property('simd_count') === 0n) continue
    const render = `renderD${property('drm_render_minor')}`
    const product = (await textOrEmpty(inGpuRoot(`/sys/class/drm/${render}/device/product_name`))).trim()
    const memory = await readProperties(join(directory, name, 'mem_banks/0'))
    const words = ['AMD', product.replace(/^AMD /, '').slice(0, 100), targetName(property('gfx_target_version'))]
    const gpu = {
      model: words.filter(Boolean).join(' '),
      vramMiB: Number(memory('size_in_bytes') >> 20n),
      driver: 'amdgpu'
    }
    const [control, own] = await Promise.all([usableNode('/dev/kfd'), usableNode(`/dev/dri/${render}`)])
    if (control === undefined || own === undefined) {
      gpus.push({ ...gpu, unusable: `this user cannot open /dev/kfd and /dev/dri/${render}; join their group` })
      continue
    }
    // the partitions of a GPU have one UUID, and some GPUs have none
    const id = `GPU-${property('unique_id').toString(16).padStart(16, '0')}-${render}`
    const access = { vendor: 'amd', id, index: index++, nodes: [own, control], driverFiles: {} } as const
    gpus.push(
      process.env['ROCR_VISIBLE_DEVICES'] !== undefined && isGpuVisible(access, process.env)
        ? { ...gpu, access }
        : { ...gpu, unusable: `AMD GPUs are opt-in; start the worker with ROCR_VISIBLE_DEVICES=${access.index}` }
    )
  }
  return gpus
}

async function readProperties(directory: string): Promise<(name: string) => bigint> {
  const text = await textOrEmpty(join(directory, 'properties'))
  return name => BigInt(new RegExp(`^${name} (\\d+)$`, 'm').exec(text)?.[1] ?? 0)
}

/** 90010 is gfx90a. */
function targetName(version: bigint): string {
  return `gfx${version / 10_000n}${((version / 100n) % 100n).toString(16)}${(version % 100n).toString(16)}`
}
