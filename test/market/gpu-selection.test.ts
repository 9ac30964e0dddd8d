import { expect, it } from 'vitest'
import { normaliseManifest } from '../../src/data/blocks/manifest.ts'
import { mismatches } from '../../src/market/pricing.ts'
import { gpuRequestOf, requirementWarnings } from '../../src/model/device-requirements.ts'
import { pickGpus } from '../../src/model/gpu-selection.ts'
import type { RequirementsView } from '../../src/model/machine.ts'
import { GpuPool } from '../../src/runtime/gpus/pool.ts'
import { folder } from '../support/folder.ts'
import { gpuAccess } from '../support/gpus.ts'

const A100 = { model: 'NVIDIA A100-SXM4-40GB', vramMiB: 40_960 }
const T4 = { model: 'NVIDIA Tesla T4', vramMiB: 15_360 }
const RTX = { model: 'NVIDIA GeForce RTX 4090', vramMiB: 24_564 }

function manifestWith(device_requirements: object) {
  const json = { name: 'trainer', version: '1.0', platform: 'host', entrypoint: 'main.sh', device_requirements }
  return normaliseManifest(json, '', { files: ['main.sh'] }, 'manifest.json')
}

const request = (needs: object) => gpuRequestOf(manifestWith(needs)) ?? 0

it.each([
  [{ min_gpu_memory: 40 }, [A100]],
  [{ minGpuMemory: '48' }, undefined],
  [{ gpu: 0.25 }, [T4]],
  [{ gpu: 0.25, gpu_models: ['T4', '4090'], min_gpu_memory: 20 }, [RTX]],
  [{ gpu: 2, min_gpu_memory: 24 }, [RTX, A100]],
  [{ gpu: 3, min_gpu_memory: 16 }, [T4, RTX, A100]],
  [{ gpu: 3, min_gpu_memory: 20 }, undefined],
  [{ gpu_models: ['H100', 'a100'] }, [A100]],
  [{ gpu: 2, gpu_models: ['A100', 'T4'] }, [T4, A100]],
  [{ gpu_models: ['T4', '4090'], min_gpu_memory: 20 }, [RTX]],
  [{ gpu: ['T4'], min_gpu_memory: 20 }, undefined],
  [{ gpu: ['NVIDIA A100-SXM4-40GB', 'NVIDIA GeForce RTX 4090'] }, [RTX]],
  [{ gpu: ['NVIDIA', 'NVIDIA', 'T4'] }, [A100, RTX, T4]],
  [{ gpu: ['T4', 'T4'] }, undefined],
  [{ gpu: 0, min_gpu_memory: 80 }, []]
])('picks devices for %j', (needs, picked) => {
  expect(pickGpus([T4, RTX, A100], request(needs))).toEqual(picked)
})

it.each([
  ['A100', 'NVIDIA RTX A1000 Laptop GPU', false],
  ['T4', 'NVIDIA T400 4GB', false],
  ['L4', 'NVIDIA L40S', false],
  ['H200', 'NVIDIA GH200 480GB', false],
  ['a100', 'NVIDIA A100 80GB PCIe', true],
  ['RTX-4090', 'NVIDIA GeForce RTX 4090', true]
])('matches %s against the whole words of %s', (name, model, isMatch) => {
  expect(pickGpus([{ model }], request({ gpu_models: [name] })) !== undefined).toBe(isMatch)
})

it.each([
  [16, 15_360],
  [24, 23_028],
  [48, 46_068]
])('accepts a card that is sold with %i GB and reports %i MiB', (soldGib, vramMiB) => {
  expect(pickGpus([{ model: 'any', vramMiB }], request({ min_gpu_memory: soldGib }))).toHaveLength(1)
})

it('refuses a choice of models that no announcement could hold', () => {
  const gpu = Array.from({ length: 12 }, (_, i) => `NVIDIA GeForce RTX ${4000 + i}`)
  expect(() => manifestWith({ gpu })).toThrow(expect.objectContaining({ code: 'NS_E_MANIFEST_INVALID' }))
})

it('refuses two lists of models', () => {
  expect(() => manifestWith({ gpu: ['T4'], gpu_models: ['A100'] })).toThrow(
    expect.objectContaining({ code: 'NS_E_MANIFEST_INVALID' })
  )
})

it('matches offers by memory and by a choice of models', () => {
  const common = { cores: 4, memoryMiB: 8192, diskMiB: 0, isolation: 'process', arch: '', runtimes: [] } as const
  const offer = { ...common, platforms: ['docker'], egress: false, gpus: [A100.model] }
  const none = { minCores: 0, minMemoryMiB: 0, minDiskMiB: 0, gpuCount: 0, arch: '', runtime: '', network: 'none' }
  const codes = (needs: object, mib?: number): string[] => {
    const job = { ...none, platform: 'docker', isolation: 'process', gpus: request(needs) } as RequirementsView
    return mismatches(job, mib === undefined ? offer : { ...offer, gpuMemory: { mib: [mib] } }).map(({ code }) => code)
  }
  expect(codes({ min_gpu_memory: 40 }, 40_960)).toEqual([])
  expect(codes({ min_gpu_memory: 40 }, 15_360)).toEqual(['GPU_MISSING'])
  expect(codes({ gpu_models: ['A100', 'H100'] })).toEqual([])
  expect(codes({ gpu_models: ['T4', 'H100'] })).toEqual(['GPU_MISSING'])
  expect(codes({ gpu: ['A100'] })).toEqual([])
})

it('gives a task the device that has the memory', async () => {
  const devices = [T4, A100].map((gpu, index) => ({ ...gpu, access: gpuAccess(index) }))
  const pool = new GpuPool(devices, await folder())
  const lease = await pool.acquire(request({ min_gpu_memory: 20 }), new AbortController().signal)
  expect(lease?.devices.map(({ index }) => index)).toEqual([1])
})

it('warns about unknown keys only', () => {
  expect(requirementWarnings(manifestWith({ min_vram: 40 }))).toEqual([expect.stringContaining('"min_vram"')])
  expect(requirementWarnings(manifestWith({ minCpu: 2, memory: 1, gpus: 1, min_gpu_memory: 8 }))).toEqual([])
})

it.each([1.5, 0.001, -1, 17])('refuses %d GPUs', gpu => {
  expect(() => manifestWith({ gpu })).toThrow(expect.objectContaining({ code: 'NS_E_MANIFEST_INVALID' }))
})
