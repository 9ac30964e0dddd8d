import type { CoordinatorEffect } from '../../src/coordinator/effects.ts'
import { findJob } from '../../src/coordinator/jobs.ts'
import { specWithSettings } from '../../src/coordinator/job-settings.ts'
import type { BackPayClaim } from '../../src/coordinator/state.ts'
import { resultHash } from '../../src/model/files.ts'
import { paidRead, taskRef } from './jobs.ts'
import type { SimulatedNetwork } from './network.ts'
import { fileOf } from './simulated-worker.ts'
import { judgeResults, type ResultKind } from './verdicts.ts'
import { type Leftover, reportedHistory, WarmProcesses } from './warm-processes.ts'

export interface IoOptions {
  readonly fetchMs?: number
  /** Selects the chunks whose result differs on every run. */
  readonly erratic?: (chunk: number) => boolean
  /** How a warm process's earlier chunks change its results. */
  readonly leftover?: Leftover | undefined
  readonly brokenResultChecker?: boolean
  /** `WorkerBehaviour.bits` for reference runs. */
  readonly bits?: string
  /** The usual length of a task. Reference runs take as long, and idle time is skipped. */
  readonly longTaskMs?: number | undefined
}

/** Carries out the effects of a simulated network's coordinator. */
export class SimulatedCoordinatorIo {
  /** How the app's result checker would classify each result hash. */
  readonly resultKinds = new Map<string, ResultKind>()
  readonly processes = new WarmProcesses()
  /** Hashes of results whose files the coordinator has fetched. */
  readonly #fetched = new Set<string>()
  /** The same by job, with long tasks. Their workers need not be online any more. */
  readonly #prefetched = new Set<string>()
  /** The latest cancellation of each fetch. */
  readonly #stopped = new Map<string, object>()
  readonly #network: SimulatedNetwork
  readonly #options: IoOptions
  readonly #read: (key: string) => string | undefined

  constructor(network: SimulatedNetwork, options: IoOptions, read: (key: string) => string | undefined) {
    this.#network = network
    this.#options = options
    this.#read = read
  }

  /** Fetch time from the fastest source. */
  #timeToFetch({ value, from }: { readonly value: string; readonly from: readonly string[] }): number {
    const times = from.map(peer => this.#network.workers.get(peer)?.behaviour.sendsMs ?? 0)
    return (this.#options.fetchMs ?? 5) + (this.#fetched.has(value) ? 0 : Math.min(...times))
  }

  run(effect: CoordinatorEffect): void {
    if (effect.kind === 'note') this.#network.notes.push(effect.text)
    if (effect.kind === 'run-reference') {
      const { attempt } = effect
      const own = fileOf(attempt.chunk, this.#options.erratic?.(attempt.chunk) === true, `coordinator/${attempt.epoch}`)
      const cold = this.#options.bits === undefined ? own : fileOf(attempt.chunk, true, `bits ${this.#options.bits}`)
      const earlier = effect.after ?? (effect.isWarm === true ? this.processes.run('coordinator', attempt) : [])
      const leftover = this.#options.leftover?.(earlier)
      const files = [leftover === undefined ? cold : fileOf(attempt.chunk, true, leftover)]
      this.resultKinds.set(resultHash({ exitCode: 0, files }), leftover === undefined ? 'right' : 'wrong')
      const usage = { wallMs: 0, cpuMs: 0, peakMemoryBytes: 0, ...reportedHistory(earlier) }
      const outcome = {
        ok: true,
        value: resultHash({ exitCode: 0, files }),
        files,
        ...(earlier.length > 0 && { usage })
      } as const
      this.#later(this.#options.longTaskMs ?? 500, () => {
        this.#network.noteBusy()
        this.#network.onCoordinator({ kind: 'reference-done', attempt, outcome })
      })
    } else if (effect.kind === 'fetch-results') {
      const unavailableAt = effect.from.filter(peer => {
        const worker = this.#network.workers.get(peer)
        return worker?.alive !== true || worker.behaviour.withholds === true
      })
      const { jobId, chunk, value } = effect
      const stored = unavailableAt.length < effect.from.length || this.#prefetched.has(`${jobId}/${value}`)
      const stops = this.#stopped.get(`${jobId}/${chunk}/${value}`)
      this.#later(this.#timeToFetch(effect), () => {
        if (this.#stopped.get(`${jobId}/${chunk}/${value}`) !== stops) return
        if (stored) this.#fetched.add(value)
        if (stored && this.#options.longTaskMs !== undefined) this.#prefetched.add(`${jobId}/${value}`)
        this.#network.onCoordinator({ kind: 'results-stored', jobId, chunk, value, stored, unavailableAt })
      })
    } else if (effect.kind === 'grow-memory') {
      const { jobId, memoryMiB } = effect
      this.#later(5, () => {
        const { record } = findJob(this.#network.coordinator, jobId)
        const task = taskRef({ ...record, spec: specWithSettings(record.spec, { memoryMiB }) }, record.chunkCount)
        this.#network.onCoordinator({
          kind: 'update',
          jobId,
          update: { settings: { memoryMiB }, task, isGrowth: true }
        })
      })
    } else if (effect.kind === 'stop-fetch') {
      this.#stopped.set(`${effect.jobId}/${effect.chunk}/${effect.value}`, effect)
    } else if (effect.kind === 'check-results') {
      const { jobId, chunk, results } = effect
      const values = results.map(({ value }) => value)
      const unavailableAt = results
        .flatMap(({ from }) => from)
        .filter(
          peer =>
            this.#network.workers.get(peer)?.alive === false ||
            this.#network.workers.get(peer)?.behaviour.withholds === true
        )
      const kinds = values.map(value => this.resultKinds.get(value) ?? 'wrong')
      const judged = judgeResults(
        findJob(this.#network.coordinator, jobId),
        this.#options.brokenResultChecker === true ? ['unreadable'] : kinds
      )
      this.#network.resultChecks.push(judged.verdict)
      this.#later(Math.max(...results.map(result => this.#timeToFetch(result))), () => {
        const found = unavailableAt.length > 0 ? {} : judged
        this.#network.onCoordinator({ kind: 'results-checked', jobId, chunk, values, unavailableAt, ...found })
      })
    } else if (effect.kind === 'check-claim') {
      const agrees = this.#agreesNow(effect.claim)
      this.#later(5, () => this.#network.onCoordinator({ kind: 'claim-checked', agrees }))
    } else if (effect.kind === 'read-paid') {
      const read = paidRead(effect, this.#read)
      this.#later(5, () => this.#network.onCoordinator(read))
    } else if (effect.kind === 'assemble') {
      this.#later(5, () => {
        this.#network.onCoordinator({ kind: 'assembled', jobId: effect.jobId, outputs: 0 })
      })
    }
  }

  #agreesNow({ rules, files, accepted }: BackPayClaim): boolean {
    const job = findJob(this.#network.coordinator, rules?.jobId ?? '')
    const spec = specWithSettings(job.record.spec, rules?.settings ?? {})
    const kinds = [accepted, files].map(
      list => this.resultKinds.get(resultHash({ exitCode: 0, files: list })) ?? 'wrong'
    )
    return judgeResults({ ...job, record: { ...job.record, spec } }, kinds).verdict === 'yes'
  }

  #later(ms: number, run: () => void): void {
    this.#network.schedule(this.#network.now + ms, run)
  }
}
