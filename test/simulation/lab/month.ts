import { CHUNKS } from '../../../src/coordinator/tables.ts'
import { isPaid } from '../../../src/coordinator/attempt.ts'
import { resultHash } from '../../../src/model/files.ts'
import { attemptKey } from '../../../src/model/task.ts'
import { isBanned, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import type { Attempt } from '../../../src/coordinator/attempt.ts'
import type { Write } from '../../../src/model/services.ts'
import type { SimulatedNetwork, SimulatedRun } from '../network.ts'
import { withConfidence } from '../jobs.ts'
import { SeededRandom } from '../random.ts'
import { fileOf } from '../simulated-worker.ts'
import { labJob, labNetwork, tasksBeforeLeaving } from './costs.ts'

// A lab's month. Volunteers of three speeds come and go, and lend 4 to 10 hours a day; their machines sleep in between.
// The lab runs three apps in turn, and submits the next job before the last has run out of chunks.

const HOUR = 3_600_000
const DAY = 24 * HOUR
const SLOWDOWNS = [0.5, 1, 2]
const APPS = ['dock', 'fold', 'search']
/** A job is about this much work for all volunteers. */
const JOB_DAYS = 3
const HARDWARE_ERROR = 1e-4
/** Unpaid results are counted this long after the month, when all have been decided or given up. */
const SETTLING_DAYS = 3

export interface Lab {
  readonly seed: number
  readonly days: number
  /** at any time, whether awake or not */
  readonly volunteers: number
  readonly slots: number
  /** on a machine of the middle speed */
  readonly taskMs: number
  /** the share of volunteers who forge one result in ten once they are proven */
  readonly cheaters: number
  /** the share of volunteers whose machines break at some time, each in its own way, and then fail some or all tasks */
  readonly faulty?: number
  /** percent; undefined for the default, which checks every result */
  readonly confidence?: number | undefined
  /** all volunteers are new on the first day; otherwise they have been coming and going for long */
  readonly isFirstMonth: boolean
}

export interface LabReport {
  readonly arrivals: number
  readonly chunks: number
  /** the share of the honest volunteers' time that ended in results which the lab uses */
  readonly yield: number
  /** the other shares of that time, largest first */
  readonly lost: readonly (readonly [cause: string, share: number])[]
  /** the share of their finished, right work that was not paid */
  readonly unpaid: number
  /** wrong results that count at the end */
  readonly wrong: number
  /** wrong results that were accepted, and revoked later */
  readonly revoked: number
  readonly honestBanned: number
  /** runs of any volunteer that gave a wrong result */
  readonly wrongRuns: number
}

export function simulateLab(lab: Lab): LabReport {
  const random = new SeededRandom(lab.seed)
  const runs: SimulatedRun[] = []
  const history = new History()
  const network = labNetwork(lab.seed, lab.taskMs, {
    onRun: run => runs.push(run),
    onBatch: writes => history.note(writes)
  })
  const endsAt = network.now + lab.days * DAY
  const volunteers = new Volunteers(network, lab, random, endsAt)
  for (let i = 0; i < lab.volunteers; i++) volunteers.arrive(lab.isFirstMonth ? undefined : presentStay(random))
  const jobs = submitJobs(network, lab)
  network.quiet(lab.days * DAY)
  const ofMonth = runs.filter(({ worker }) => worker.startsWith('honest'))
  network.quiet(SETTLING_DAYS * DAY)
  const lost = new Map<string, number>()
  const used = new Set<string>()
  let [usefulMs, busyMs, finishedMs, unpaidMs] = [0, 0, 0, 0]
  for (const run of ofMonth) {
    const attempt = history.attempts.get(attemptKey(run.id))
    const ms = spentMs(run)
    const chunk = `${run.id.jobId}/${run.id.chunk}`
    busyMs += ms
    if (run.result?.ok === true && run.result.value === rightValue(run.id.chunk)) {
      finishedMs += ms
      if (attempt === undefined || !isPaid(attempt)) unpaidMs += ms
    }
    const cause = causeOfLoss(run, attempt, history.usedRuns.get(chunk) === run.id.epoch)
    if (cause === undefined) usefulMs += ms
    else lost.set(cause, (lost.get(cause) ?? 0) + ms)
    if (cause === undefined) used.add(chunk)
  }
  const donatedMs = Math.max(busyMs, volunteers.donatedMs)
  lost.set('idle', donatedMs - busyMs)
  const wrong = jobs.flatMap(id => network.wrong(id).map(chunk => `${id}/${chunk}`))
  return {
    arrivals: volunteers.arrivals,
    chunks: used.size,
    yield: usefulMs / donatedMs,
    lost: [...lost].map(([cause, ms]) => [cause, ms / donatedMs] as const).sort(([, a], [, b]) => b - a),
    unpaid: unpaidMs / finishedMs,
    wrong: wrong.length,
    revoked: [...history.onceWrong].filter(chunk => !wrong.includes(chunk)).length,
    wrongRuns: runs.filter(({ id, result }) => result?.ok === true && result.value !== rightValue(id.chunk)).length,
    honestBanned: [...network.coordinator.reputations.values()].filter(
      reputation => reputation.peer.startsWith('honest') && isBanned(reputation, network.now, reputation.struckBy?.user)
    ).length
  }
}

function spentMs({ ms, leftMs = 0 }: SimulatedRun): number {
  return ms - leftMs
}

function rightValue(chunk: number): string {
  return resultHash({ exitCode: 0, files: [fileOf(chunk, false, '')] })
}

/** Returns undefined for the one run of a chunk that the lab uses. */
function causeOfLoss(run: SimulatedRun, attempt: Attempt | undefined, isUsed: boolean): string | undefined {
  if (isUsed) return undefined
  const code = attempt !== undefined && 'reason' in attempt ? attempt.reason.code : 'undecided'
  if (run.result === undefined) return `unfinished: ${code}`
  if (attempt === undefined || !isPaid(attempt)) return `finished and unpaid: ${code}`
  if (attempt.state === 'REVOKED') return 'repeated after a host was caught'
  return attempt.ofNewcomer === true ? "newcomers' runs" : "proven volunteers' further runs"
}

/** What the coordinator has stored about its chunks over time. */
class History {
  /** the last state of each attempt */
  readonly attempts = new Map<string, Attempt>()
  /** by chunk: the epoch of the accepted run that counts as useful, a proven volunteer's if there is one */
  readonly usedRuns = new Map<string, number>()
  /** chunks that have had a wrong value accepted */
  readonly onceWrong = new Set<string>()

  note(writes: readonly Write[]): void {
    for (const { key, value } of writes) {
      const jobId = /j-\w{16}/.exec(key)?.[0] ?? ''
      if (value === undefined || jobId === '' || !key.startsWith(CHUNKS.key([jobId, 0]).replace(/\d+$/, ''))) continue
      const { index, attempts, value: accepted } = CHUNKS.decode(value)
      for (const attempt of attempts)
        this.attempts.set(attemptKey({ jobId, chunk: index, epoch: attempt.epoch }), attempt)
      const paid = attempts.filter(({ state, holdId }) => state === 'SETTLED' && holdId !== '')
      const used = paid.find(({ ofNewcomer }) => ofNewcomer !== true) ?? paid[0]
      const isRunHere = attempts.some(({ state, holdId }) => state === 'SETTLED' && holdId === '')
      this.usedRuns.set(`${jobId}/${index}`, isRunHere ? 0 : (used?.epoch ?? 0))
      if (accepted !== undefined && accepted !== rightValue(index)) this.onceWrong.add(`${jobId}/${index}`)
    }
  }
}

/** A volunteer's stay, in tasks. */
interface Stay {
  readonly tasks: number
  readonly done: number
}

/** Of those present at a given time, each kind has the share of its time: 300 of 360 tasks among five arrivals. */
function presentStay(random: SeededRandom): Stay {
  const tasks = tasksBeforeLeaving(random.fraction() < 300 / 360 ? 0 : 1)
  return { tasks, done: Math.floor(random.fraction() * tasks) }
}

const FAULT_RATES = [0.01, 0.1, 1]

function faultOf(random: SeededRandom, tasks: number): { readonly afterTasks: number; readonly rate: number } {
  const rate = FAULT_RATES[Math.floor(random.fraction() * FAULT_RATES.length)] as number
  return { afterTasks: Math.floor(random.fraction() * tasks), rate }
}

class Volunteers {
  arrivals = 0
  /** slot time that honest volunteers have offered within the month */
  donatedMs = 0
  readonly #network: SimulatedNetwork
  readonly #lab: Lab
  readonly #random: SeededRandom
  readonly #endsAt: number

  constructor(network: SimulatedNetwork, lab: Lab, random: SeededRandom, endsAt: number) {
    this.#network = network
    this.#lab = lab
    this.#random = random
    this.#endsAt = endsAt
  }

  /** A volunteer begins at some time of the next day, and is replaced when it leaves. */
  arrive({ tasks, done }: Stay = { tasks: tasksBeforeLeaving(this.arrivals), done: 0 }): void {
    const [network, random, { slots, cheaters, faulty = 0 }] = [this.#network, this.#random, this.#lab]
    const arrival = this.arrivals++
    const isCheater = random.fraction() < cheaters
    const fault = faulty > 0 && random.fraction() < faulty ? faultOf(random, tasks) : undefined
    let name = `honest${arrival}`
    if (isCheater) name = `cheater${arrival}`
    if (fault !== undefined) name = `faulty${arrival}`
    const errorRate = (ran: number): number => {
      if (fault !== undefined && ran >= fault.afterTasks) return fault.rate
      return isCheater && ran >= 20 ? 0.1 : HARDWARE_ERROR
    }
    const taskMs = this.#lab.taskMs * (SLOWDOWNS[arrival % SLOWDOWNS.length] as number)
    const hoursMs = Math.round((4 + 6 * random.fraction()) * HOUR)
    let leftMs = (tasks - done) * taskMs
    const apps = { 'earlier:app': { passes: done, at: network.now, carriesOver: true as const } }
    if (done > 0) network.coordinator.reputations.set(name, { ...newWorkerReputation(name), apps, spareResults: done })
    const lend = (): void => {
      // a different length every day, so that tasks are cut at any point
      const ms = Math.min(leftMs, Math.round(hoursMs * (0.8 + 0.4 * random.fraction())))
      leftMs -= ms
      if (name.startsWith('honest')) this.donatedMs += slots * Math.max(0, Math.min(ms, this.#endsAt - network.now))
      network.schedule(network.now + ms, () => {
        if (leftMs === 0) {
          network.kill(name)
          network.workers.delete(name)
          return this.arrive()
        }
        network.sleep(name, DAY - ms)
        network.schedule(network.now + DAY - ms, lend)
      })
    }
    network.schedule(network.now + Math.round(random.fraction() * DAY), () => {
      network.addWorker(name, {
        taskMs,
        slots,
        cores: slots,
        isLender: true,
        network: `host ${arrival}`,
        lies: ({ ran }) => random.fraction() < errorRate(done + ran)
      })
      lend()
    })
  }
}

/** Keeps half a day of work waiting. Returns the ids of the jobs, to which it goes on adding. */
function submitJobs(network: SimulatedNetwork, { volunteers, slots, taskMs, confidence }: Lab): readonly string[] {
  const chunksPerDay = (volunteers * slots * 6 * HOUR) / taskMs
  const ids: string[] = []
  const review = (): void => {
    const waiting = [...network.coordinator.unfinishedJobs].reduce(
      (sum, job) => sum + job.chunks.length - job.freshFrom,
      0
    )
    if (waiting < chunksPerDay / 2) {
      const id = `j-${String(ids.length).padStart(16, '0')}`
      const name = APPS[ids.length % APPS.length] as string
      const job = withConfidence(labJob(id, taskMs, { name }), confidence)
      network.submit({ ...job, createdAt: network.now, startedAt: network.now }, Math.ceil(JOB_DAYS * chunksPerDay))
      ids.push(id)
    }
    network.schedule(network.now + HOUR, review)
  }
  review()
  return ids
}
