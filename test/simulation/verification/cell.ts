import { isBanned, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { SeededRandom } from '../random.ts'
import { type Attack, Attackers } from './attackers.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const EARLIER = 'j-bbbbbbbbbbbbbbbb'
/** Chance that an honest machine miscomputes a chunk. */
const HARDWARE_ERROR = 1e-4
const SLICE_MS = 2000
const TASK_MS = 100
/** With these a batch is closed by its age, and has so few audits that lies get through and are paid. */
const LONG_TASK_MS = 3000
/** of a job */
const LONGEST_MS = 100_000_000
/** New names that one attacker takes, at most. */
const RETURNS = 20

export interface Cell {
  readonly attack: Attack
  /** share of attackers */
  readonly share: number
  readonly workers: number
  readonly chunksEach: number
  /** the workers have done a job of the same size before */
  readonly proven: boolean
}

export interface Outcome {
  readonly seed: number
  readonly state: string
  readonly chunks: number
  readonly wrong: number
  readonly executions: number
  readonly honestBanned: number
  /** results of attackers that never compute anything and were paid for, units */
  readonly paidForNothing: bigint
}

/** One run of a whole network with the production policy, until its job has ended. */
export function runCell({ attack, share, workers, chunksEach, proven }: Cell, seed: number): Outcome {
  const random = new SeededRandom(seed)
  const network = new SimulatedNetwork(seed, { unchecked: true })
  const attackers = new Attackers(attack, network, random)
  const bad = Math.round(share * workers)
  const taskMs = attack === 'paid at once' ? LONG_TASK_MS : TASK_MS
  const names = new Set<string>()
  for (let i = bad; i < workers; i++)
    network.addWorker(`honest${i}`, { taskMs, lies: () => random.fraction() < HARDWARE_ERROR })
  const enter = (name: string): void => {
    names.add(name)
    network.addWorker(name, attackers.behaviour(taskMs))
  }
  for (let i = 0; i < bad; i++) enter(`attacker${i}`)
  const chunks = workers * chunksEach
  const submit = (id: string): void => {
    network.submit(
      simulatedJob(id, { replicas: undefined, taskTimeout: 600 }, proven ? 90_000_000_000n : 900_000_000_000n),
      chunks
    )
  }
  const hasEnded = (id: string): boolean => network.coordinator.jobs.get(id)?.record.endedAt !== undefined
  if (proven) {
    submit(EARLIER)
    while (!hasEnded(EARLIER) && network.now < LONGEST_MS) network.run(SLICE_MS)
  }
  submit(ID)
  const banned = (name: string): boolean => {
    const reputation = network.coordinator.reputations.get(name) ?? newWorkerReputation(name)
    return isBanned(reputation, network.now, reputation.struckBy?.user)
  }
  const gone = new Set<string>()
  while (!hasEnded(ID) && network.now < 2 * LONGEST_MS) {
    network.run(SLICE_MS)
    for (const name of names) {
      if (gone.has(name) || !banned(name)) continue
      gone.add(name)
      const [who = '', times = '0'] = name.split('#')
      if (Number(times) < RETURNS) enter(`${who}#${Number(times) + 1}`)
    }
  }
  const job = network.coordinator.jobs.get(ID)
  return {
    seed,
    state: job?.record.state ?? 'GONE',
    chunks,
    wrong: network.wrong(ID).length,
    executions: job?.record.executions ?? 0,
    honestBanned: [...network.workers.keys()].filter(name => name.startsWith('honest') && banned(name)).length,
    paidForNothing:
      attack === 'copier' || attack === 'no-reveal'
        ? [...names].reduce((sum, name) => sum + network.earned(name), 0n)
        : 0n
  }
}
