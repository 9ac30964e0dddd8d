import { readFile } from 'node:fs/promises'
import { setTimeout as delay } from 'node:timers/promises'
import { COORDINATOR_PORT, TwoHomes, WENT_DIRECT } from '../support/two-homes.ts'
import { measureIdleWorker } from './idle-worker.ts'
import type { Measurement } from './measurement.ts'

const CHUNK_MIB = 256
const MIB = 1024 * 1024
const MAX_RELAYED_PERCENT = 5
const SAMPLE_MS = 50
const TICKS_PER_S = 100

interface Transfer {
  readonly mibPerS: number
  /** of the two nodes together */
  readonly cpuS: number
}

/** One chunk to a worker behind another NAT, over WebRTC and over a forwarded TCP port. Needs root. */
export async function benchNat(): Promise<readonly Measurement[]> {
  const { direct, idle, relayedPercent } = await withHomes(async homes => {
    await homes.join(await homes.up(`--relay ${await homes.startRelay()}`))
    await homes.waitForWorkerLog(WENT_DIRECT)
    const idle = await measureIdleWorker(await pidOn(homes, 'worker'), 'idle worker with a direct connection')
    const direct = await transfer(homes)
    return { direct, idle, relayedPercent: (100 * (await homes.relayed())) / (CHUNK_MIB * MIB) }
  })
  const forwarded = await withHomes(async homes => {
    await homes.machines.internet.forward('laptop', COORDINATOR_PORT)
    await homes.join(await homes.up(`--address ${homes.machines.ipOf('laptop')}:${COORDINATOR_PORT}`))
    return await transfer(homes)
  })
  return [
    {
      name: `two NATs: share of ${CHUNK_MIB} MiB through the relay`,
      value: `${relayedPercent.toFixed(2)} %`,
      baseline: `goal ${MAX_RELAYED_PERCENT} %`,
      ratio: MAX_RELAYED_PERCENT / relayedPercent,
      goal: 1
    },
    {
      name: 'two NATs: throughput',
      value: `${direct.mibPerS.toFixed(1)} MiB/s`,
      baseline: `forwarded TCP port ${forwarded.mibPerS.toFixed(1)} MiB/s`,
      ratio: direct.mibPerS / forwarded.mibPerS,
      goal: 0
    },
    {
      name: 'two NATs: CPU time of both nodes',
      value: `${direct.cpuS.toFixed(1)} s`,
      baseline: `forwarded TCP port ${forwarded.cpuS.toFixed(1)} s`,
      ratio: forwarded.cpuS / direct.cpuS,
      goal: 0
    },
    ...idle
  ]
}

async function withHomes<T>(work: (homes: TwoHomes) => Promise<T>): Promise<T> {
  const homes = await TwoHomes.make()
  return await work(homes).finally(async () => await homes.close())
}

async function pidOn({ machines }: TwoHomes, role: 'coordinator' | 'worker'): Promise<number> {
  const home = role === 'worker' ? '../desktop' : '.'
  const endpoint = await readFile(machines.path(home, '.local/share/nightshift', role, 'api.json'), 'utf8')
  return (JSON.parse(endpoint) as { pid: number }).pid
}

/** Runs the job, and measures the time in which the chunk arrives at the worker's network interface. */
async function transfer(homes: TwoHomes): Promise<Transfer> {
  const [coordinator, worker] = [await pidOn(homes, 'coordinator'), await pidOn(homes, 'worker')]
  const expected = await homes.makeInput(CHUNK_MIB)
  const before = await receivedBy(worker)
  const job = homes.hashRemotely()
  const sampleAfter = async (mib: number) => {
    while ((await receivedBy(worker)) - before < mib * MIB) await Promise.race([delay(SAMPLE_MS), job])
    return { ms: performance.now(), cpuS: (await cpuSeconds(coordinator)) + (await cpuSeconds(worker)) }
  }
  const start = await sampleAfter(1)
  const end = await sampleAfter(CHUNK_MIB)
  if ((await job).hash !== expected) throw new Error('the chunk arrived damaged')
  return { mibPerS: ((CHUNK_MIB - 1) * 1000) / (end.ms - start.ms), cpuS: end.cpuS - start.cpuS }
}

async function receivedBy(pid: number): Promise<number> {
  return Number(/\beth:\s*(\d+)/.exec(await readFile(`/proc/${pid}/net/dev`, 'utf8'))?.[1])
}

async function cpuSeconds(pid: number): Promise<number> {
  const stat = await readFile(`/proc/${pid}/stat`, 'utf8')
  const [user, system] = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ')
    .slice(11, 13)
  return (Number(user) + Number(system)) / TICKS_PER_S
}
