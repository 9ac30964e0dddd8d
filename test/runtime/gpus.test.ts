import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { EngineInfo } from '../../src/runtime/containers/engine.ts'
import { containerGpuLimits, engineGpuEdits } from '../../src/runtime/gpus/containers.ts'
import { type GpuLease, GpuPool } from '../../src/runtime/gpus/pool.ts'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import type { GpuRequest } from '../../src/model/gpu.ts'
import type { Executor } from '../../src/model/task.ts'
import { WarmPool } from '../../src/runtime/warm/warm-pool.ts'
import { HOST_TAG } from '../../src/fs/scratch-directory.ts'
import { Admission } from '../../src/worker/owner/admission.ts'
import { folder } from '../support/folder.ts'
import { gpuAccess, SHOW_GPUS, StandInGpus } from '../support/gpus.ts'
import { hostTask, run } from './support/tasks.ts'

describe('the GPU pool', () => {
  const GPUS = ['A100', 'A100', 'T4'].map((model, i) => ({ model, vramMiB: 0, access: gpuAccess(i) }))
  const LENT = { tasks: 1, memoryMiB: 512, suspended: false, release: false }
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
    const command = pool.acquire(1, signal, { env: { CUDA_VISIBLE_DEVICES: '2' } })
    expect(pool.isWantedBack).toBe(true)
    held?.release()
    expect([indexes(await command), pool.isWantedBack]).toEqual([[2], false])
  })

  it('tells warm processes when the owner wants the devices back', async () => {
    const pool = new GpuPool(GPUS, await folder())
    const admission = new Admission(1, LENT)
    pool.isLent = () => admission.lendsGpus
    const wanted = [{}, { gpus: false }, { suspended: true }].map(change => {
      admission.set({ ...LENT, ...change })
      return pool.isWantedBack
    })
    expect(wanted).toEqual([false, true, true])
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

  it('fills one device with the shares of a tenant, and gives other tenants another', async () => {
    const pool = new GpuPool(GPUS, await folder())
    const take = async (share: number, tenant?: string) => await pool.acquire(share, signal, { tenant })
    const own = await Promise.all(Array.from({ length: 10 }, async () => await take(0.1, 'a')))
    expect(own.flatMap(indexes)).toEqual(Array(10).fill(0))
    expect([indexes(await take(0.5, 'a')), indexes(await take(0.5, 'b'))]).toEqual([[1], [2]])
    const stranger = take(0.1, 'c')
    for (const lease of own.slice(1)) lease?.release()
    expect(pool.isContended).toBe(true)
    own[0]?.release()
    expect(indexes(await stranger)).toEqual([0])
  })

  it('reserves the minimum of memory with a share', async () => {
    const pool = new GpuPool(
      GPUS.map(gpu => ({ ...gpu, vramMiB: 24 * 1024 })),
      await folder()
    )
    const leases = [1, 2, 3].map(async () => await pool.acquire(['>=10GiB share=0.1'], signal, { tenant: 'a' }))
    expect((await Promise.all(leases)).flatMap(indexes)).toEqual([0, 0, 1])
  })

  it('keeps a shared device from other nodes until its last share ends, and then lets them have it', async () => {
    const locks = await folder()
    const [one, other] = [new GpuPool(GPUS.slice(0, 1), locks), new GpuPool(GPUS.slice(0, 1), locks)]
    const take = async (pool: GpuPool) => await pool.acquire(0.25, signal, { tenant: 'a' })
    const [first, second] = [await take(one), await take(one)]
    const order: string[] = []
    const later = [other, one].map(async pool => {
      const lease = await take(pool)
      order.push(pool === one ? 'one' : 'other')
      lease?.release()
    })
    first?.release()
    await delay(300)
    expect([order, one.isWantedBack]).toEqual([[], true])
    second?.release()
    await Promise.all(later)
    expect(order).toHaveLength(2)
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

it("asks NVIDIA's toolkit under Docker for video, and passes the device nodes too", () => {
  const docker = { name: 'docker', runtimes: ['nvidia'] } as unknown as EngineInfo
  const gpu = { ...gpuAccess(0), nodes: [{ path: '/dev/nvidia0', hostPath: '/dev/nvidia0' }] }
  expect(engineGpuEdits([gpu], docker, {}).hostConfig).toMatchObject({
    DeviceRequests: [{ DeviceIDs: ['GPU-0'], Capabilities: [['gpu', 'compute', 'utility', 'video']] }],
    Devices: [{ PathOnHost: '/dev/nvidia0' }]
  })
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
  expect(await output(['t4 share=0.5'])).toBe('[0] /dev/nvidia0=7 cdi-driver\n')
  // NCCL sizes its shared memory this way
  const allocate = 'cd /dev/shm; exec 2>/dev/null; touch a b; fallocate -l4096 a; fallocate -nl4096 b; stat -c %b a b'
  expect([await output(1, allocate), await output(0, allocate)]).toEqual(['8\n0\n', '0\n0\n'])
  // CUDA names its threads this way
  expect(await output(1, 'printf cuda >/proc/self/task/$$/comm; cat /proc/$$/comm; ls /proc/1')).toBe('cuda\n')
})

it.runIf(process.platform === 'linux')('ends an idle warm app when the owner wants its GPU back', async () => {
  const gpus = new GpuPool(await new StandInGpus(await folder()).probe(), await folder())
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1, gpus })
  const warm = new WarmPool({
    slots: 1,
    memoryMiB: () => Infinity,
    idleMs: Infinity,
    isWanted: () => gpus.isWantedBack
  })
  onTestFinished(async () => await warm.close().then(async () => await executor.close()))
  const script = `ready() { printf '\\036%s\\n' "$NIGHTSHIFT_WARM_TOKEN"; }
    while ready && ready >&2 && read -r request <&3; do export $request; done 3<"$NIGHTSHIFT_WARM_DIR/requests"`
  const host = { programs: [], pythonModules: [], network: 'none', gpus: ['share=0.5'] } as const
  const pooled = { run: async (task, io) => await warm.run(executor, task, io) } as Executor
  expect((await run(pooled, { ...hostTask(script), host, isWarm: true })).outcome.ok).toBe(true)
  const all = gpus.acquire(2, new AbortController().signal)
  expect(gpus.isContended).toBe(true)
  gpus.isLent = () => false
  expect((await all)?.devices).toHaveLength(2)
})
