import * as fs from 'node:fs'
import { hostname } from 'node:os'
import { dirname, join } from 'node:path'
import { tryStat } from '../../../fs/entries.ts'
import { syncPathsNow } from '../../../fs/sync.ts'
import { JOB_ID_PATTERN } from '../../../model/ids.ts'
import { isAlive, processMark } from '../../../runtime/processes.ts'
import { orUndefined } from '../../../util/fallible.ts'
import { isSharedRoot } from '../../../util/machine-root.ts'
import { configDirectory, mapRecords } from '../../../util/paths.ts'
import { readBootId } from '../../../util/try-read.ts'
import type { CommandMode } from '../types.ts'
import { removeEntry } from '../../shared/tree.ts'

/** As long as the journal that a retry depends on. */
const RETENTION_MS = 30 * 86_400_000
/** A shorter prefix could also mean a job that only the coordinator knows. */
const MIN_PREFIX_LENGTH = 'j-abcd'.length

/** The coordinator of a job. `temporary`: none was running, so the job's process starts one unless there is one now. */
export type MapJobTarget =
  | { readonly kind: 'local'; readonly dataDir: string }
  | { readonly kind: 'login'; readonly url: string }
  | { readonly kind: 'temporary' }

export interface MapJobRecord {
  readonly id: string
  /** see `JobRun` */
  readonly round: number
  /** of this round */
  readonly startedAt: number
  readonly isDetached: boolean
  readonly cwd: string
  readonly mode: CommandMode
  readonly target: MapJobTarget
  readonly host: string
  /** what the job's process prints its summary and errors as */
  readonly format: 'table' | 'json'
}

type FileName =
  | 'record.json'
  | 'request'
  | 'deferred'
  | 'input'
  | 'environment'
  | 'stdin'
  | 'output'
  | 'crash.log'
  | 'abort'
  | 'exit-code'

const jobsDirectory = (): string => join(mapRecords(), 'jobs')

/** Whether this is a detached job that has not ended, and so will be continued if no process runs it. */
export function isUnfinishedJob(id: string): boolean {
  return new JobDirectory(id).isUnfinished
}

/**
 * What this machine keeps of a `map` job, so that other processes can follow, abort, continue and retry it. One
 * process at a time runs the job. Everyone else communicates with it through these files:
 *
 * - `record.json`, `request`: what the job is. Which commands are done is in the journal.
 * - `deferred`, `input`: instead of `request`, the command line and standard input of a job that waits for others.
 * - `environment`: encrypted, for a detached job until it ends.
 * - `output`: what it prints once it has no terminal, and its progress.
 * - `abort` asks it to stop, and `exit-code` says that it has ended.
 * - `process-N`: the Nth process that has run it.
 */
export class JobDirectory {
  readonly id: string
  readonly path: string

  constructor(id: string) {
    this.id = id
    this.path = join(jobsDirectory(), id)
  }

  /** The jobs that have a record, newest first. */
  static all(): readonly JobDirectory[] {
    return jobIds()
      .map(id => new JobDirectory(id))
      .map(job => ({ job, at: tryStat(job.file('record.json'))?.mtimeMs ?? 0 }))
      .filter(({ at }) => at > 0)
      .sort((a, b) => b.at - a.at)
      .map(({ job }) => job)
  }

  /** Finds a job by its id or a unique prefix, with or without `j-`. */
  static find(text: string): JobDirectory | undefined {
    const prefix = text.startsWith('j-') ? text : `j-${text}`
    const [id, ...others] = jobIds().filter(known => known.startsWith(prefix))
    if (id === undefined || others.length > 0 || prefix.length < MIN_PREFIX_LENGTH) return undefined
    const job = new JobDirectory(id)
    return job.has('record.json') ? job : undefined
  }

  /** Creates the directory, and removes those that have expired. */
  create(): void {
    for (const job of jobIds().map(id => new JobDirectory(id))) {
      const isOld = Date.now() - (tryStat(job.path)?.mtimeMs ?? Infinity) > RETENTION_MS
      if (isOld && !job.isUnfinished && !job.isRunning) job.remove()
    }
    fs.mkdirSync(this.path, { recursive: true, mode: 0o700 })
  }

  file(name: FileName): string {
    return join(this.path, name)
  }

  has(name: FileName): boolean {
    return fs.existsSync(this.file(name))
  }

  /** Replaces a file atomically. With `flush`, its content survives a power loss. */
  write(name: FileName, data: string | Uint8Array, { flush = true } = {}): void {
    const temporary = `${this.file(name)}.${process.pid}`
    fs.writeFileSync(temporary, data, { mode: 0o600, flush })
    fs.renameSync(temporary, this.file(name))
    if (flush) syncPathsNow([this.path, dirname(this.path)])
  }

  delete(...names: readonly FileName[]): void {
    for (const name of names) removeEntry(this.file(name))
  }

  get record(): MapJobRecord {
    return JSON.parse(fs.readFileSync(this.file('record.json'), 'utf8')) as MapJobRecord
  }

  /** The directory of the key that encrypts the environment. It is not among the data, which people copy. */
  get keyDirectory(): string {
    return join(configDirectory(), 'job-keys', this.id)
  }

  /** Undefined until the job has ended. */
  get exitCode(): number | undefined {
    return orUndefined(() => Number(fs.readFileSync(this.file('exit-code'), 'utf8')))
  }

  /** Whether its input is yet to be expanded, once its predecessors have completed. */
  get isDeferred(): boolean {
    return this.has('deferred') && !this.has('request')
  }

  get isUnfinished(): boolean {
    return this.has('environment') && !this.has('exit-code')
  }

  /** Only the machine that started a job can see its process, and continues it. A laptop's hostname may change. */
  get isOfThisMachine(): boolean {
    return this.record.host === hostname() || !isSharedRoot(dirname(mapRecords()))
  }

  get isRunning(): boolean {
    return this.#isAlive(this.#lastProcess())
  }

  /** Makes this process the one that runs the job. False if another does. */
  claim(): boolean {
    const last = this.#lastProcess()
    if (this.#isAlive(last)) return false
    try {
      // Creating a symlink is exclusive, and gives it its content in the same step.
      fs.symlinkSync(`${bootId()} ${processMark() ?? process.pid}`, join(this.path, `process-${last + 1}`))
      return true
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false
      throw error
    }
  }

  syncOutput(): void {
    syncPathsNow([this.file('output')])
  }

  /** Records the end of the job, and deletes its environment. */
  end(exitCode: number): void {
    this.syncOutput()
    this.write('exit-code', String(exitCode), { flush: this.has('environment') })
    this.#forgetEnvironment()
    if (exitCode === 0) this.delete('request', 'stdin', 'deferred', 'input')
  }

  remove(): void {
    this.#forgetEnvironment()
    fs.rmSync(this.path, { recursive: true, force: true })
  }

  #forgetEnvironment(): void {
    this.delete('environment')
    fs.rmSync(this.keyDirectory, { recursive: true, force: true })
  }

  #lastProcess(): number {
    const names = orUndefined(() => fs.readdirSync(this.path)) ?? []
    return Math.max(0, ...names.map(name => Number(/^process-(\d+)$/.exec(name)?.[1] ?? 0)))
  }

  #isAlive(number: number): boolean {
    const owner = orUndefined(() => fs.readlinkSync(join(this.path, `process-${number}`))) ?? ''
    const [boot, mark = ''] = owner.split(' ')
    return boot === bootId() && isAlive(mark)
  }
}

function jobIds(): readonly string[] {
  return (orUndefined(() => fs.readdirSync(jobsDirectory())) ?? []).filter(name => JOB_ID_PATTERN.test(name))
}

/** A process mark can repeat after a reboot. */
function bootId(): string {
  return readBootId() ?? 'unknown'
}
