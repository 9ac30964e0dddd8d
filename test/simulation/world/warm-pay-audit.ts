import { type Attempt, hostOf } from '../../../src/coordinator/attempt.ts'
import type { Chunk, JobRecord } from '../../../src/coordinator/job-state.ts'
import { isWarmRun } from '../../../src/coordinator/verification/warm-runs.ts'
import { type AppShape, isRight } from './truth.ts'
import { must, Violation } from './violation.ts'

const ACCEPTED_PER_WRONG_RESULT = 4

/**
 * Checks the pay for results that a warm job has set aside. The simulated apps keep no state, so a wrong result is a
 * forgery, and only its host's accepted results can earn it any pay.
 */
export class WarmPayAudit {
  /** by `jobId/chunk/epoch`; a claim is paid long after its chunk was written */
  readonly #revealed = new Map<string, Attempt>()
  /** the keys of those attempts, by job and host */
  readonly #accepted = new Map<string, Set<string>>()
  /** by `jobId/chunk`; a coalition may have decided it */
  readonly #values = new Map<string, string>()
  readonly #wrongPaid = new Map<string, number>()

  /** A coordinator keeps its count in memory. */
  onRestart(): void {
    this.#wrongPaid.clear()
  }

  onChunk(jobId: string, { index, attempts, value }: Chunk): void {
    if (value !== undefined) this.#values.set(`${jobId}/${index}`, value)
    for (const attempt of attempts) {
      const key = `${jobId}/${index}/${attempt.epoch}`
      if (attempt.result !== undefined) this.#revealed.set(key, attempt)
      if (attempt.state === 'VERIFIED' || attempt.state === 'SETTLED')
        this.#accepted.getOrInsert(`${jobId} ${hostOf(attempt)}`, new Set()).add(key)
    }
  }

  /** Returns the attempt. */
  onPaid({ id: jobId, leftoverState }: JobRecord, chunk: number, epoch: number, app: AppShape): Attempt {
    const key = `${jobId}/${chunk}/${epoch}`
    const attempt = this.#revealed.get(key)
    if (attempt === undefined) throw new Violation('only a revealed result is paid', key)
    const host = `${jobId} ${hostOf(attempt)}`
    const accepted = this.#accepted.get(host) ?? new Set()
    const value = attempt.result?.value
    const isAccepted = accepted.has(key) || value === this.#values.get(`${jobId}/${chunk}`)
    if (isAccepted || isRight(jobId, chunk, app, value)) return attempt
    if (leftoverState?.isProved === true) {
      // a simulated network may have more attackers than the rules tolerate
      must(this.#forgers(jobId, app).size > 1, 'one host cannot prove that an app keeps state', () => key)
      return attempt
    }
    const paid = (this.#wrongPaid.get(host) ?? 0) + 1
    this.#wrongPaid.set(host, paid)
    must(
      isWarmRun(attempt) && paid <= Math.ceil(accepted.size / ACCEPTED_PER_WRONG_RESULT),
      'a host is paid at most one wrong warm result for four accepted ones',
      () => `${key} of ${attempt.worker} is number ${paid}, after ${accepted.size} accepted`
    )
    return attempt
  }

  /** The hosts that have given the job a wrong warm result. */
  #forgers(jobId: string, app: AppShape): ReadonlySet<string> {
    const hosts = new Set<string>()
    for (const [key, attempt] of this.#revealed) {
      const [job, chunk] = key.split('/')
      if (job === jobId && isWarmRun(attempt) && !isRight(jobId, Number(chunk), app, attempt.result?.value))
        hosts.add(hostOf(attempt))
    }
    return hosts
  }
}
