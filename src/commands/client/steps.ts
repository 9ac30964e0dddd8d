import { Readable } from 'node:stream'
import { type Static, Type } from '@sinclair/typebox'
import { containsPath } from '../../fs/entries.ts'
import { CommandJobSpecSchema, CommandSchema } from '../../model/command.ts'
import { asNightshiftError } from '../../model/errors.ts'
import type { JobClient } from '../../sdk/client/jobs-api.ts'
import { logVariables } from '../shared/log-files.ts'
import { secretVariablesOf } from '../shared/secrets.ts'
import { planCommands } from './run.ts'
import type { CommandOutcome, FilledCommand } from './types.ts'

/** A job without work ends after this long, so that a workflow with many different needs does not collect jobs. */
const IDLE_MS = 10_000

export const StepSchema = Type.Object({
  ...Type.Pick(CommandSchema, ['seq', 'argv', 'env']).properties,
  ...Type.Pick(CommandJobSpecSchema, ['cores', 'memoryMiB', 'gpus']).properties,
  /** what it reads outside the working directory */
  inputPaths: Type.Array(Type.String({ minLength: 1 })),
  /** the real paths of the existing directories that it writes to */
  outputDirectories: Type.Array(Type.String({ minLength: 1 })),
  /** the real paths of the files that are kept even if it is killed */
  logFiles: Type.Optional(Type.Array(Type.String({ minLength: 1 })))
})
export type Step = Static<typeof StepSchema>

export interface StepEvents {
  /** kills the steps that have not ended */
  readonly signal: AbortSignal
  /** called once all files of the step are in place */
  readonly onOutcome: (outcome: CommandOutcome) => Promise<void>
  /** the step will have no outcome, because its job has failed or was aborted */
  readonly onLost: (seq: number, problem: string) => void
  readonly onNotice: (text: string) => void
}

interface OpenJob {
  /** batches of commands */
  readonly input: Readable
  readonly unfinished: Set<number>
  idleTimer?: NodeJS.Timeout
}

/**
 * Runs the steps that a workflow engine sends, which decides their order and retries them. A command job has one set of
 * resources and writable directories, so steps with equal needs share a job. The workers' admission shares each machine
 * among the jobs.
 */
export class StepRunner {
  readonly #client: JobClient
  readonly #place: { readonly name: string; readonly cwd: string; readonly env: NodeJS.ProcessEnv }
  readonly #events: StepEvents
  /** the jobs that take steps, by their needs */
  readonly #open = new Map<string, OpenJob>()
  readonly #runs = new Set<Promise<void>>()

  constructor(client: JobClient, place: { name: string; cwd: string; env: NodeJS.ProcessEnv }, events: StepEvents) {
    this.#client = client
    this.#place = place
    this.#events = events
  }

  get isIdle(): boolean {
    return this.#open.values().every(({ unfinished }) => unfinished.size === 0)
  }

  submit(step: Step): void {
    const { seq, argv, inputPaths, logFiles = [] } = step
    const env = { ...step.env, ...logVariables(logFiles) }
    const outputDirectories = step.outputDirectories.filter(path => !containsPath(this.#place.cwd, path)).sort()
    const command: FilledCommand = { seq, words: argv, env, inputPaths, outputDirectories, files: [] }
    const key = JSON.stringify([step.cores, step.memoryMiB, step.gpus, outputDirectories])
    const job = this.#open.get(key)
    if (job !== undefined) {
      clearTimeout(job.idleTimer)
      job.unfinished.add(seq)
      job.input.push([command])
      return
    }
    const input = new Readable({ objectMode: true, read: () => undefined })
    const created = { input, unfinished: new Set([seq]) }
    this.#open.set(key, created)
    const run = this.#run(key, created, step, command).finally(() => this.#runs.delete(run))
    this.#runs.add(run)
  }

  /** Resolves when all jobs have ended. */
  async close(): Promise<void> {
    for (const [key, job] of this.#open) this.#closeJob(key, job)
    await Promise.all(this.#runs)
  }

  #closeJob(key: string, job: OpenJob): void {
    clearTimeout(job.idleTimer)
    if (this.#open.get(key) !== job) return
    this.#open.delete(key)
    job.input.push(null)
  }

  async #run(
    key: string,
    job: OpenJob,
    { cores, memoryMiB, gpus, env = {} }: Step,
    first: FilledCommand
  ): Promise<void> {
    const { signal, onOutcome, onLost, onNotice } = this.#events
    const request = {
      ...this.#place,
      template: { words: [], mark: `${this.#place.name} ${key}` },
      commands: [first],
      more: job.input,
      isChained: true,
      // The workflow has declared these, as with Snakemake's `envvars`.
      envNames: Object.keys(secretVariablesOf({ env })),
      cores,
      gpus,
      memoryGiB: memoryMiB === undefined ? undefined : memoryMiB / 1024,
      network: true,
      overwrite: true
    }
    let problem = 'its job was aborted'
    let shownReason: string | undefined
    try {
      const plan = await planCommands(request, 'transaction')
      const { notices } = await plan.run(this.#client, {
        signal,
        order: 'completion',
        onNotice,
        onAway: ({ message }) => onNotice(`${message}; waiting until it is back`),
        onStatus: ({ waiting }) => {
          if (waiting !== undefined && waiting !== shownReason && job.unfinished.size > 0) onNotice(waiting)
          shownReason = waiting ?? shownReason
        },
        onOutcome: async outcome => {
          job.unfinished.delete(outcome.command.seq)
          if (job.unfinished.size === 0) job.idleTimer = setTimeout(() => this.#closeJob(key, job), IDLE_MS)
          await onOutcome(outcome)
        }
      })
      for (const notice of notices) onNotice(notice)
    } catch (error) {
      const { code, message, remedy } = asNightshiftError(error)
      problem = `${code}: ${message}; ${remedy}`
    }
    this.#closeJob(key, job)
    for (const seq of job.unfinished) onLost(seq, problem)
  }
}
