import { describe, expect, it, onTestFinished } from 'vitest'
import type { EngineInfo } from '../../src/runtime/containers/engine.ts'
import { containerGpuLimits } from '../../src/runtime/gpus/containers.ts'
import { type GpuLease, GpuPool } from '../../src/runtime/gpus/pool.ts'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import type { GpuRequest } from '../../src/model/gpu.ts'
import { HOST_TAG } from '../../src/fs/scratch-directory.ts'
import { folder } from '../support/folder.ts'
import { gpuAccess, SHOW_GPUS, StandInGpus } from '../support/gpus.ts'
import { hostTask, run } from './support/tasks.ts'

describe('the GPU pool', () => {
  const GPUS = ['A100', 'A100', 'T4'].map((model, i) => ({ model, vramMiB: 0, access: gpuAccess(i) }))
  const { signal } = new AbortController()
  const indexes = (lease: GpuLease | undefined) => lease?.devices.map(({ index }) => index)

  it('keeps free devices for an earlier request that can use them, and no others', async () => {
    const pool = new GpuPool(GPUS, await folder())
    const first = await pool.acquire(1, signal)
    const large = pool.acquire(['a100', 'a100'], signal)
    expect(indexes(await pool.acquire(1, signal))).toEqual([2])
    first?.release()
    expect(indexes(await large)).toEqual([0, 1])
  })

  it('drops the reservation of a cancelled request', async () => {
    const pool = new GpuPool(GPUS, await folder())
    await pool.acquire(1, signal)
    const abort = new AbortController()
    const requests = [pool.acquire(3, abort.signal), pool.acquire(1, signal)]
    abort.abort()
    expect((await Promise.all(requests)).map(indexes)).toEqual([undefined, [1]])
  })

  it('makes a command wait for the device that its caller selected', async () => {
    const pool = new GpuPool(GPUS, await folder())
    const held = await pool.acquire(['t4'], signal)
    const command = pool.acquire(1, signal, { CUDA_VISIBLE_DEVICES: '2' })
    expect(pool.hasWaitingCommand).toBe(true)
    held?.release()
    expect([indexes(await command), pool.hasWaitingCommand]).toEqual([[2], false])
  })

  it('rejects waiters when devices vanish, and remembers leases when they return', async () => {
    const pool = new GpuPool(GPUS, await folder())
    await pool.acquire(2, signal)
    const waiting = pool.acquire(2, signal)
    pool.replace([])
    await expect(waiting).rejects.toMatchObject({ failure: { code: 'SANDBOX_UNAVAILABLE' } })
    pool.replace(GPUS)
    expect(indexes(await pool.acquire(1, signal))).toEqual([2])
  })

  it('shares devices with other nodes of the machine, and ignores the locks of dead ones', async () => {
    const locks = await folder({ [`${HOST_TAG}/${process.pid}-1.dead.GPU-0`]: '' })
    const [one, other] = [new GpuPool(GPUS, locks), new GpuPool(GPUS, locks)]
    const held = await one.acquire(2, signal)
    expect(indexes(await other.acquire(1, signal))).toEqual([2])
    const waiting = other.acquire(2, signal)
    held?.release()
    expect(indexes(await waiting)).toEqual([0, 1])
  })
})

it('gives containers no GPU whose driver or device nodes they could not use', () => {
  const podman = { name: 'podman', rootless: false, remapped: false } as EngineInfo
  const restricted = [{ ...gpuAccess(0), nodes: [{ path: '/dev/nvidia0', hostPath: '/dev/nvidia0', group: 44 }] }]
  expect(containerGpuLimits(restricted, podman)).toEqual({ ownerOnly: false })
  expect(containerGpuLimits(restricted, { ...podman, rootless: true })).toHaveProperty('obstacle')
  expect(containerGpuLimits([{ ...gpuAccess(0), driverFiles: {} }], podman)).toHaveProperty('obstacle')
  expect(containerGpuLimits([gpuAccess(0)], undefined)).toEqual({ ownerOnly: true })
  expect(containerGpuLimits([gpuAccess(0)], undefined, true)).toHaveProperty('obstacle')
})

it.runIf(process.platform === 'linux')('gives a host app its own devices and no others', async () => {
  const pool = new GpuPool(await new StandInGpus(await folder()).probe(), await folder())
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1, gpus: pool })
  onTestFinished(() => executor.close())
  const output = async (gpus: GpuRequest, script = SHOW_GPUS): Promise<string> => {
    const host = { programs: [], pythonModules: [], network: 'none', gpus } as const
    return (await run(executor, { ...hostTask(script), host })).live
  }
  expect(await output(['t4'])).toBe('[0] /dev/nvidia0=7 cdi-driver\n')
  expect(await output(2)).toBe('[0,1] /dev/nvidia0=7 /dev/nvidia1=5 cdi-driver\n')
  expect(await output(0)).toBe('[]\n')
  // CUDA names its threads this way
  expect(await output(1, 'printf cuda >/proc/self/task/$$/comm; cat /proc/$$/comm; ls /proc/1')).toBe('cuda\n')
})
