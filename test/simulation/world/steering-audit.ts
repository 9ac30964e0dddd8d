import { committedFunds } from '../../../src/coordinator/billing/funds.ts'
import type { Job } from '../../../src/coordinator/job-state.ts'
import type { CoordinatorState } from '../../../src/coordinator/state.ts'
import { jobFinal } from '../../../src/model/states.ts'
import { must } from './violation.ts'

interface Progress {
  readonly revoked: number
  readonly pausedAt: number | undefined
  readonly commands: number
  readonly chunks: readonly { readonly state: string; readonly epoch: number }[]
}

const lastSeen = new WeakMap<Job, Progress>()

/** Checks, from one turn to the next, what must hold however a user steers a job. */
export function auditSteering(state: CoordinatorState): void {
  for (const job of state.jobs.values()) {
    const { id, budget, pausedAt, checks, history = [] } = job.record
    must(committedFunds(state, job) <= budget, 'a job stays within its budget', () => id)
    if (jobFinal(job.record) || job.task === undefined) continue
    const chunks = job.chunks.map(chunk => ({ state: chunk.state, epoch: chunk.epoch }))
    const before = lastSeen.get(job)
    lastSeen.set(job, { revoked: checks.revoked, pausedAt, commands: history.length, chunks })
    if (before === undefined) continue
    const stayedPaused = before.pausedAt !== undefined && before.commands === history.length
    for (const [index, was] of before.chunks.entries()) {
      const [now, where] = [chunks[index], (): string => `${id}/${index}`]
      if (was.state === 'DECIDED' && before.revoked === checks.revoked)
        must(now?.state === 'DECIDED' && now.epoch === was.epoch, 'a paid result stays unless it is revoked', where)
      if (stayedPaused && was.epoch === 0) must(now?.epoch === 0, 'a paused job begins no chunk', where)
    }
  }
}
