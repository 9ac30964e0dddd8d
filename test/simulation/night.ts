import { parseArgs } from 'node:util'
import { CHUNKS } from '../../src/coordinator/tables.ts'
import { BASE_CREDIT } from '../../src/ledger/payment-channel.ts'
import { jobEnded } from '../../src/model/states.ts'
import { attemptKey } from '../../src/model/task.ts'
import { simulatedJob } from './jobs.ts'
import { beAbsent } from './world/absences.ts'
import { HONEST, HONEST_COORDINATOR } from './world/behaviours.ts'
import type { SimulatedCoordinator } from './world/coordinator.ts'
import { Trace } from './world/trace.ts'
import type { SimulatedWorker } from './world/worker.ts'
import { World } from './world/world.ts'

// A night of volunteers' home machines with long chunks. Prints the share of task time that ends up in paid results.

const MINUTE = 60_000
const HOUR = 60 * MINUTE
const CHUNK_MS = 4 * HOUR
const CHUNKS_PER_MACHINE = 2
const MAX_JOB_MS = 72 * HOUR
const JOB_ID = `j-${'n'.repeat(16)}`

/** What happens to each machine, with the mean time between two such events. */
const FAULTS: readonly (readonly [everyMs: number, strike: (worker: SimulatedWorker) => void])[] = [
  [2 * HOUR, worker => beAbsent(worker, 'outage', worker.world.dice.whole(20_000, 10 * MINUTE))],
  [4 * HOUR, worker => beAbsent(worker, 'pause', worker.world.dice.whole(2 * MINUTE, 45 * MINUTE))],
  [12 * HOUR, worker => beAbsent(worker, 'sleep', worker.world.dice.whole(5 * MINUTE, 90 * MINUTE))]
]
const KILL_EVERY_MS = 12 * HOUR
const RESTART_COORDINATOR_EVERY_MS = 5 * HOUR

interface Night {
  readonly kills: boolean
  readonly checkpoints: boolean
}

async function runNight(seed: number, machines: number, { kills, checkpoints }: Night): Promise<string> {
  const world = new World(seed, new Trace())
  // Heartbeats every 3 s would be nearly all of the events, and the wait for a silent worker is minutes anyway.
  Object.assign(world, { tickMs: 2000, workerTickMs: 30_000, leaseTtlMs: 40_000, auditsTurns: false })
  world.addCoordinator({ name: 'c1', behaviour: HONEST_COORDINATOR, runsReference: false, trusted: [] })
  const coordinator = world.coordinator('c1') as SimulatedCoordinator
  for (let i = 1; i <= machines; i++) {
    const speed = world.dice.pick([0.8, 1, 1, 1.25])
    const shape = { slots: 1, speed, operator: '', behaviour: HONEST, hasOwner: true, creditLimit: 100n * BASE_CREDIT }
    world.addWorker(`w${i}`, shape)
  }
  for (const worker of world.workers) {
    for (const [everyMs, strike] of FAULTS) repeatAtRandom(world, everyMs, () => strike(worker))
    if (kills) repeatAtRandom(world, KILL_EVERY_MS, () => worker.kill('now'))
  }
  repeatAtRandom(world, RESTART_COORDINATOR_EVERY_MS, () => coordinator.kill('now'))
  const chunks = CHUNKS_PER_MACHINE * machines
  const config = { replicas: 1, taskTimeout: (2 * CHUNK_MS) / 1000, estimate: CHUNK_MS / 1000 }
  const record = simulatedJob(JOB_ID, config, 10n ** 14n, { platform_config: { checkpoint: checkpoints } })
  const app = {
    taskMs: CHUNK_MS,
    files: 1,
    fileBytes: 20_000,
    inputBytes: 100,
    distinct: chunks,
    broken: new Set<number>()
  }
  coordinator.submit({ record, app, chunks, accepted: false })
  const state = () => coordinator.state?.jobs.get(JOB_ID)?.record.state ?? 'RUNNING'
  await world.run(world.now + MAX_JOB_MS, () => jobEnded(state()))
  if (state() !== 'COMPLETED') throw new Error(`the job is ${state()} after ${world.elapsed / HOUR} h`)
  const share = usefulMs(coordinator, chunks) / world.taskMs
  return `${share.toFixed(3)} of ${Math.round(world.taskMs / HOUR)} h, done after ${(world.elapsed / HOUR).toFixed(1)} h`
}

/** A Poisson process. */
function repeatAtRandom(world: World, meanMs: number, run: () => void): void {
  world.after(Math.ceil(-Math.log(1 - world.dice.fraction()) * meanMs), () => {
    run()
    repeatAtRandom(world, meanMs, run)
  })
}

/** The task time in one accepted result of each chunk. */
function usefulMs({ world, disk }: SimulatedCoordinator, chunks: number): number {
  let ms = 0
  for (let chunk = 0; chunk < chunks; chunk++) {
    const { attempts } = CHUNKS.decode(disk.peek(CHUNKS.key([JOB_ID, chunk])) ?? '')
    const { epoch = 0 } = attempts.find(({ state }) => state === 'SETTLED') ?? {}
    ms += world.resultMs.get(attemptKey({ jobId: JOB_ID, chunk, epoch })) ?? 0
  }
  return ms
}

const { values } = parseArgs({
  options: { seed: { type: 'string', default: '1' }, machines: { type: 'string', default: '100' } }
})
const NIGHTS: Readonly<Record<string, Night>> = {
  'outages, pauses, sleep and coordinator restarts': { kills: false, checkpoints: false },
  'the same and kills, without checkpoints': { kills: true, checkpoints: false },
  'the same and kills, with checkpoints': { kills: true, checkpoints: true }
}
console.log(`useful task time on ${values.machines} machines, with ${CHUNKS_PER_MACHINE} four-hour chunks for each`)
for (const [name, night] of Object.entries(NIGHTS))
  console.log(`  ${name}: ${await runNight(Number(values.seed), Number(values.machines), night)}`)
