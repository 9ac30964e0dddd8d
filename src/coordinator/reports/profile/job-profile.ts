import { CHUNK_STEPS } from '../../../model/states.ts'

export type TaskStep = (typeof CHUNK_STEPS)[number]

/** In rising order of how well a run stands for its task. `discarded`: declined, superseded or withdrawn. */
const OUTCOMES = ['discarded', 'failed', 'queued', 'running', 'succeeded'] as const
export type RunOutcome = (typeof OUTCOMES)[number]

/** One attempt. What was not measured is absent. */
export interface ProfiledRun {
  readonly worker: string
  readonly outcome: RunOutcome
  readonly startedAt?: number | undefined
  /** of a running attempt: when the profile was taken */
  readonly endedAt?: number | undefined
  readonly durationMs?: number | undefined
  readonly cpuMs?: number | undefined
  readonly peakMemoryBytes?: number | undefined
  readonly memoryLimitMiB?: number | undefined
  readonly timeoutMs?: number | undefined
}

/** A chunk or command, with the metrics of its first successful attempt, or else of its current or last one. */
export interface ProfiledTask extends Partial<ProfiledRun> {
  readonly chunk: number
  readonly state: TaskStep
  readonly attempts: number
  /** in a `map` job: the command line, with its input */
  readonly command?: string
}

const PAGE_BITS = 12
const PAGE_MASK = (1 << PAGE_BITS) - 1

/** A growing list of optional numbers, outside the JavaScript heap. */
class NumberColumn {
  readonly #pages: (Float32Array | Float64Array)[] = []
  readonly #type: Float32ArrayConstructor | Float64ArrayConstructor

  /** @param type the default is exact for integers up to 16 million */
  constructor(type: Float32ArrayConstructor | Float64ArrayConstructor = Float32Array) {
    this.#type = type
  }

  /** NaN where there is no value. */
  get(row: number): number {
    return row >= 0 ? (this.#pages[row >> PAGE_BITS]?.[row & PAGE_MASK] ?? NaN) : NaN
  }

  set(row: number, value = NaN): void {
    const page = (this.#pages[row >> PAGE_BITS] ??= new this.#type(PAGE_MASK + 1).fill(NaN))
    page[row & PAGE_MASK] = value
  }
}

const MEASURES = [
  'startedAt',
  'endedAt',
  'durationMs',
  'cpuMs',
  'peakMemoryBytes',
  'memoryLimitMiB',
  'timeoutMs'
] as const

/** A snapshot of all tasks and attempts of a job. It is columnar because a job may have a million of each. */
export class JobProfile {
  readonly workers: string[] = []
  /** command lines by chunk */
  readonly commands = new Map<number, string>()
  readonly #workerIndexes = new Map<string, number>()
  taskCount = 0
  runCount = 0
  readonly tasks = {
    chunk: new NumberColumn(Float64Array),
    step: new NumberColumn(),
    attempts: new NumberColumn(),
    /** the row in `runs` that stands for the task */
    run: new NumberColumn(Float64Array)
  }
  readonly runs = {
    chunk: new NumberColumn(Float64Array),
    worker: new NumberColumn(),
    outcome: new NumberColumn(),
    startedAt: new NumberColumn(Float64Array),
    endedAt: new NumberColumn(Float64Array),
    durationMs: new NumberColumn(Float64Array),
    cpuMs: new NumberColumn(Float64Array),
    peakMemoryBytes: new NumberColumn(Float64Array),
    memoryLimitMiB: new NumberColumn(),
    timeoutMs: new NumberColumn(Float64Array)
  }

  /**
   * Adds a task, or later attempts of the task in `row`.
   * @returns the task's row
   */
  add(chunk: number, step: TaskStep, attempts: readonly ProfiledRun[], row = this.taskCount++): number {
    const { tasks, runs } = this
    tasks.chunk.set(row, chunk)
    tasks.step.set(row, CHUNK_STEPS.indexOf(step))
    tasks.attempts.set(row, (tasks.attempts.get(row) || 0) + attempts.length)
    for (const attempt of attempts) {
      const run = this.runCount++
      const outcome = OUTCOMES.indexOf(attempt.outcome)
      runs.chunk.set(run, chunk)
      runs.worker.set(run, this.#indexOf(attempt.worker))
      runs.outcome.set(run, outcome)
      for (const name of MEASURES) runs[name].set(run, attempt[name])
      const shown = runs.outcome.get(tasks.run.get(row)) || 0
      if (outcome >= shown && OUTCOMES[shown] !== 'succeeded') tasks.run.set(row, run)
    }
    return row
  }

  task(row: number): ProfiledTask {
    const { chunk, step, attempts, run } = this.tasks
    const command = this.commands.get(chunk.get(row))
    return {
      ...(command === undefined ? {} : { command }),
      chunk: chunk.get(row),
      state: CHUNK_STEPS[step.get(row)] ?? 'waiting',
      attempts: attempts.get(row),
      ...(attempts.get(row) === 0 ? {} : this.run(run.get(row)))
    }
  }

  run(row: number): ProfiledRun & { readonly chunk: number } {
    const { runs } = this
    const measures = MEASURES.map(name => [name, runs[name].get(row)] as const)
    return {
      chunk: runs.chunk.get(row),
      worker: this.workers[runs.worker.get(row)] ?? '',
      outcome: OUTCOMES[runs.outcome.get(row)] ?? 'discarded',
      ...Object.fromEntries(measures.filter(([, value]) => !Number.isNaN(value)))
    }
  }

  #indexOf(worker: string): number {
    return this.#workerIndexes.getOrInsertComputed(worker, () => this.workers.push(worker) - 1)
  }
}
