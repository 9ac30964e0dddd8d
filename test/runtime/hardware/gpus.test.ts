import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { gpuSelection } from '../../../src/runtime/gpus/injection.ts'
import type { GpuAccess } from '../../../src/model/gpu.ts'
import { isLendable } from '../../../src/model/machine.ts'
import { folder } from '../../support/folder.ts'
import { StandInGpus } from '../../support/gpus.ts'

let machine: StandInGpus
beforeEach(async () => {
  machine = new StandInGpus(await folder())
})

const remove = (path: string): void => rmSync(join(machine.root, path), { recursive: true })
const offered = async (env = {}): Promise<GpuAccess[]> =>
  (await machine.probe(env)).filter(isLendable).map(({ access }) => access as GpuAccess)
const nodesOf = ({ nodes }: GpuAccess): string => nodes.map(({ path }) => path.slice(5)).join(' ')
const driverOf = ({ driverFiles }: GpuAccess): string => readFileSync(driverFiles['lib/libcuda.so.1'] ?? '', 'utf8')

it('finds device nodes by minor number, and the driver in the CDI specification', async () => {
  const gpus = await offered()
  expect(gpus.map(nodesOf)).toEqual(['nvidia1 nvidiactl nvidia-uvm', 'nvidia0 nvidiactl nvidia-uvm'])
  expect(gpus.map(driverOf)).toEqual(['cdi-driver', 'cdi-driver'])
  expect(
    Object.keys(gpus[0]?.driverFiles ?? {})
      .sort()
      .join(' ')
  ).toBe('bin/nvidia-smi lib/libcuda.so lib/libcuda.so.1 lib/libcuda.so.550.54.15')
})

it('prefers a generated specification, also in JSON with a BOM and CRLF', async () => {
  const containerEdits = {
    deviceNodes: [{ path: '/dev/nvidia1' }],
    mounts: [{ hostPath: `${machine.root}/linked/other`, containerPath: '/lib/libcuda.so.1' }]
  }
  const json = JSON.stringify({ kind: 'nvidia.com/gpu', devices: [{ name: '0', containerEdits }] }, null, '\t')
  machine.write('var/run/cdi/nvidia.json', `\ufeff${json.replaceAll('\n', '\r\n')}`)
  expect((await offered()).map(driverOf)).toEqual(['other', 'cdi-driver'])
})

it.each([
  ['missing', () => remove('etc/cdi')],
  ['outdated by a driver update', () => remove('lib')],
  ['not YAML', () => machine.write('etc/cdi/nvidia.yaml', '{[\0')],
  ['of another shape', () => machine.write('etc/cdi/nvidia.yaml', 'kind: nvidia.com/gpu\ndevices: 3')]
])('uses the linker cache if the specification is %s', async (_, damage) => {
  damage()
  const gpus = await offered()
  expect(gpus.map(driverOf)).toEqual(['linked-driver', 'linked-driver'])
  expect(Object.keys(gpus[0]?.driverFiles ?? {})).not.toContain('lib/libcudart.so.12')
})

it('finds a driver that is only on the library path, and skips stubs', async () => {
  remove('etc/cdi')
  remove('sbin/ldconfig')
  machine.write('stubs/libcuda.so.1', 'stub')
  const gpus = await machine.probe({ LD_LIBRARY_PATH: `${machine.root}/stubs:${machine.root}/linked` })
  expect(gpus.flatMap(({ access }) => access ?? []).map(driverOf)).toEqual(['linked-driver', 'linked-driver'])
})

it.each([
  ['dev/nvidia1', [1]],
  ['dev/nvidia-uvm', []],
  ['proc', [0]]
])('without %s offers %j', async (path, indexes) => {
  remove(path)
  expect((await offered()).map(({ index }) => index)).toEqual(indexes)
})

it.each([
  ['1', [1]],
  ['1, 0', [0, 1]],
  ['GPU-bbbb', [1]],
  ['0,-1,1', [0]],
  ['', []],
  ['NoDevFiles', []]
])('with CUDA_VISIBLE_DEVICES=%j offers %j', async (CUDA_VISIBLE_DEVICES, indexes) => {
  expect((await offered({ CUDA_VISIBLE_DEVICES })).map(({ index }) => index)).toEqual(indexes)
})

it("keeps the machine's numbering in WSL, where one node leads to all GPUs", async () => {
  machine.link('dev/dxg', '/dev/zero')
  const second = (await offered()).slice(1)
  expect(second.map(nodesOf)).toEqual(['dxg'])
  expect(gpuSelection(second, 'own')).toMatchObject({ CUDA_VISIBLE_DEVICES: '1' })
})

it('offers AMD GPUs on request, numbered among those that it can open', async () => {
  const nodes = 'sys/class/kfd/kfd/topology/nodes'
  machine.write(`${nodes}/0/properties`, 'cpu_cores_count 20\nsimd_count 0\n')
  for (const [i, node] of [1, 2, 10].entries())
    machine.write(
      `${nodes}/${node}/properties`,
      `simd_count 416\ngfx_target_version 90010\ndrm_render_minor ${128 + i}\n`
    )
  for (const name of ['kfd', 'dri/renderD129', 'dri/renderD130']) machine.link(`dev/${name}`, '/dev/zero')
  expect((await offered({ ROCR_VISIBLE_DEVICES: '1' })).map(({ vendor }) => vendor)).toEqual(['nvidia', 'nvidia'])
  expect(await offered({ CUDA_VISIBLE_DEVICES: '' })).toEqual([])
  const gpus = await offered({ CUDA_VISIBLE_DEVICES: '', ROCR_VISIBLE_DEVICES: '1' })
  expect(gpus.map(nodesOf)).toEqual(['dri/renderD130 kfd'])
  expect(gpuSelection(gpus, 'all')).toMatchObject({ ROCR_VISIBLE_DEVICES: '1', CUDA_VISIBLE_DEVICES: '0' })
  expect(gpuSelection(gpus, 'own')).toMatchObject({ ROCR_VISIBLE_DEVICES: '0', CUDA_VISIBLE_DEVICES: '0' })
  expect((await machine.probe())[2]?.model).toBe('AMD gfx90a')
})
