import type { Prng } from '../../../src/cluster/chaos/prng.ts'
import type { JobControl, SettingsUpdate } from '../../../src/coordinator/events.ts'
import { specWithSettings } from '../../../src/coordinator/job-settings.ts'
import type { Job } from '../../../src/coordinator/job-state.ts'
import { appSeedOf } from '../../../src/coordinator/scheduling/chunk-seed.ts'
import { formatByc } from '../../../src/model/bytechip.ts'
import { ABORT_AFTER, type JobSettings } from '../../../src/model/job.ts'
import { jobEnded } from '../../../src/model/states.ts'
import { simulatedJob, taskRef } from '../jobs.ts'
import type { SimulatedCoordinator, Submission } from './coordinator.ts'
import { SMALL_BUDGET } from './scenario.ts'
import type { World } from './world.ts'

const WHILE_OPEN = [
  'update',
  'update',
  'update',
  'pause',
  'resume',
  'resume',
  'abort',
  'retry',
  'finish',
  'app'
] as const
const ONCE_ENDED = ['retry', 'retry', 'retry', 'reuse', 'update'] as const
const MAX_JOBS = 4

/** A user who steers and reuses jobs at random, also where that must be refused. */
export function scheduleSteering(world: World, dice: Prng, forMs: number): void {
  for (const coordinator of world.coordinators.filter(({ behaviour }) => behaviour.honest))
    for (let left = dice.whole(3, 25); left > 0; left--)
      // most come early, while jobs are still running
      world.after(Math.floor(dice.fraction() ** 2 * forMs), () => steer(coordinator, dice))
}

export function resumeAll(world: World): void {
  for (const coordinator of world.coordinators)
    for (const { record } of coordinator.state?.unfinishedJobs ?? [])
      if (record.pausedAt !== undefined) send(coordinator, { kind: 'resume', jobId: record.id })
}

function steer(coordinator: SimulatedCoordinator, dice: Prng): void {
  const jobs = [...(coordinator.state?.jobs.values() ?? [])]
  if (jobs.length === 0) return
  const job = dice.pick(jobs)
  const { id: jobId, state } = job.record
  const kind = dice.pick([...(jobEnded(state) ? ONCE_ENDED : WHILE_OPEN)])
  if (kind === 'reuse') reuse(coordinator, job, dice)
  else if (kind === 'update' || kind === 'retry')
    send(coordinator, { kind, jobId, update: updateOf(coordinator, job, dice) })
  else if (kind === 'app') updateApp(coordinator, job, dice)
  else if (kind === 'abort' || kind === 'finish')
    send(coordinator, { kind, jobId, after: dice.chance(0.25) ? undefined : dice.pick(ABORT_AFTER) })
  else send(coordinator, { kind, jobId })
}

function send(coordinator: SimulatedCoordinator, request: JobControl): void {
  const { world } = coordinator
  if (coordinator.paused) return
  world.trace.add(`${world.now} ${JSON.stringify(request)}`)
  coordinator.request(request, refused =>
    world.stats.count(`${request.kind} ${refused === undefined ? 'done' : 'refused'}`)
  )
}

function updateOf({ world, submissions }: SimulatedCoordinator, { record, task }: Job, dice: Prng): SettingsUpdate {
  const { app, record: submitted } = submissions.get(record.id) as Submission
  const usualS = submitted.spec.config.taskTimeout
  const choices: JobSettings = {
    budget: formatByc(dice.pick([SMALL_BUDGET / 2n, 10n ** 11n, 10n ** 12n])),
    maxPrice: dice.pick(['10', '20']),
    taskTimeout: dice.pick([app.taskMs / 1000, usualS, 2 * usualS]),
    jobTimeout: dice.pick([0, 0, 10, 600]),
    retries: dice.whole(0, 8),
    priority: dice.whole(-5, 5),
    memoryMiB: dice.pick([512, 768]),
    allowPartial: dice.chance(0.5)
  }
  const settings = Object.fromEntries(Object.entries(choices).filter(() => dice.chance(0.3)))
  if (task === undefined) return { settings }
  const spec = specWithSettings(record.spec, settings)
  const ref = taskRef({ ...record, spec }, record.chunkCount)
  world.timeouts.set(ref.sha256, spec.config.taskTimeout * 1000)
  return { settings, task: ref }
}

/** The new version computes the same, but has a task spec of its own, which workers attest to. */
function updateApp(coordinator: SimulatedCoordinator, { record }: Job, dice: Prng): void {
  const app = { ...record.spec.app, hash: dice.hex(32) }
  const task = taskRef({ ...record, spec: { ...record.spec, app } }, record.chunkCount)
  coordinator.world.timeouts.set(task.sha256, record.spec.config.taskTimeout * 1000)
  const replacement = { app, params: record.spec.params.app, task }
  send(coordinator, { kind: 'update', jobId: record.id, update: { settings: {} }, replacement })
}

function reuse(coordinator: SimulatedCoordinator, { record: earlier }: Job, dice: Prng): void {
  const { submissions, world } = coordinator
  if (submissions.size >= MAX_JOBS) return
  const {
    app,
    chunks,
    record: { spec }
  } = submissions.get(earlier.id) as Submission
  const count = world.coordinators.reduce((sum, each) => sum + each.submissions.size, 0)
  const id = `j-z${String.fromCharCode(97 + count).repeat(15)}`
  const record = simulatedJob(
    id,
    { ...spec.config, ...(dice.chance(0.3) ? { replicas: 2 } : {}) },
    10n ** 11n,
    spec.app.manifest
  )
  record.spec = { ...record.spec, reuse: { job: earlier.id, seed: appSeedOf(earlier) } }
  coordinator.submit({ record, app: { ...app, sameAs: app.sameAs ?? earlier.id }, chunks, accepted: false })
}
