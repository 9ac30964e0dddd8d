import { setTimeout as delay } from 'node:timers/promises'
import type { ArchiveEntry } from '../../../data/engines/archives.ts'
import type { RemoteFile } from '../../../data/sources/store-types.ts'
import type { ChunkResult } from '../../../model/block.ts'
import { NightshiftError } from '../../../model/errors.ts'
import type { ResultFileRef } from '../../../model/files.ts'
import type { JobView } from '../../../model/job-view.ts'
import { defuseGitPath } from '../../../model/paths.ts'
import { UNKNOWN_HASH } from '../../../model/pending-hash.ts'
import { jobEnded } from '../../../model/states.ts'
import { CommitLogReader, type LoggedFile } from './commit-log-reader.ts'
import { changedError, readVerified, verifyCommittedFile } from './committed-file.ts'
import { BoundedMap } from '../../../util/bounded-map.ts'

/** Content is found by hash only among the jobs whose results were listed last. */
const MAX_CACHED_LOGS = 16
const POLL_MS = 100
/** A job ends at the coordinator before its client has committed the last results. */
const COMMIT_TIMEOUT_MS = 60_000

/** A result that was verified a moment ago. */
export interface ReadableResult {
  readonly size: number
  readonly read: (start?: number) => AsyncIterable<Uint8Array>
}

interface Jobs {
  readonly get: (id: string) => JobView
  readonly commitLogOf: (id: string) => string
}

/** The results of command jobs: the files that their clients have committed, read where they are. */
export class CommittedResults {
  readonly #jobs: Jobs
  /** least recently used first */
  readonly #logs = new BoundedMap<string, CommitLogReader>(MAX_CACHED_LOGS)

  constructor(jobs: Jobs) {
    this.#jobs = jobs
  }

  forget(id: string): void {
    this.#logs.delete(id)
  }

  /**
   * The log of a job that has ended, once its client is done.
   * @throws NS_E_JOB_STATE if the job has no log, or claims to be complete while its log is not
   */
  async finalLog(id: string): Promise<CommitLogReader> {
    const giveUpAt = Date.now() + COMMIT_TIMEOUT_MS
    for (;;) {
      const { state } = this.#jobs.get(id)
      const log = await this.#log(id)
      if (!jobEnded(state) || (log.isOpen && Date.now() > giveUpAt))
        // ByteNite clients poll for as long as they see this message.
        throw new NightshiftError('NS_E_JOB_STATE', `${id}: job has not yet been completed`, {
          remedy: 'ask again when it has ended'
        })
      if (log.isOpen) {
        await delay(POLL_MS)
        continue
      }
      // The client may have written its last lines and exited since the log was read.
      await log.update()
      if (log.cwd === undefined) throw noResults(id)
      if (log.isComplete || state !== 'COMPLETED') return log
      throw new NightshiftError('NS_E_JOB_STATE', `not all files of job ${id} were written to ${log.cwd}`, {
        remedy: `"nightshift job retry ${id}" completes them`
      })
    }
  }

  /** The files of a job that has ended, by command. */
  async outputs(id: string): Promise<readonly ResultFileRef[]> {
    const log = await this.finalLog(id)
    const files: ResultFileRef[] = []
    for (const seq of [...log.commands.keys()].sort((a, b) => a - b))
      for (const file of await this.filesOf(log, seq)) files.push(file)
    return files
  }

  /**
   * The same files, as the input of another job.
   * @throws NS_E_BLOB_MISSING if one has changed
   */
  async asInput(id: string): Promise<readonly RemoteFile[]> {
    const log = await this.finalLog(id)
    const files: RemoteFile[] = []
    for (const seq of [...log.commands.keys()].sort((a, b) => a - b))
      for (const file of log.filesOf(seq)) {
        const readable = await this.#readable(log, file)
        if (readable === undefined) throw changedError(file)
        files.push({ path: log.nameOf(file), size: readable.size, open: start => readable.read(start) })
      }
    return files
  }

  /** How many commands have succeeded and have all their files written. Undefined until the client is done. */
  async committedCount(id: string): Promise<number | undefined> {
    const log = await this.#log(id)
    if (log.cwd === undefined || log.isOpen) return undefined
    // The client may have written its last lines and exited since the log was read.
    await log.update()
    if (!log.isComplete) return 0
    return log.succeeded ?? [...log.commands.values()].filter(({ outcome }) => outcome?.hasFailed === false).length
  }

  async filesOf(log: CommitLogReader, seq: number): Promise<readonly ResultFileRef[]> {
    const files: ResultFileRef[] = []
    for (const file of log.filesOf(seq)) {
      const verified = await this.#verify(log, file)
      const ref = { path: log.nameOf(file), size: file.size, sha256: (verified ?? file).sha256 ?? UNKNOWN_HASH }
      files.push(verified === undefined ? { ...ref, changed: true } : ref)
    }
    return files
  }

  /** Yields the files of each command once they are committed, until the job and its client have ended. */
  async *follow(id: string, signal: AbortSignal): AsyncGenerator<ChunkResult> {
    let read = 0
    while (!signal.aborted) {
      const hasEnded = jobEnded(this.#jobs.get(id).state)
      const log = await this.#log(id)
      const isLast = hasEnded && !log.isOpen
      if (isLast) await log.update()
      const fresh = new Set(log.sequence.slice(read))
      read = log.sequence.length
      for (const seq of fresh) yield { chunk: seq, files: await this.filesOf(log, seq) }
      if (isLast) return
      await delay(POLL_MS)
    }
  }

  /** @throws NS_E_JOB_STATE if a job that has ended has no results to follow */
  async requireLog(id: string): Promise<CommitLogReader> {
    const log = await this.#log(id)
    if (log.cwd === undefined && jobEnded(this.#jobs.get(id).state)) throw noResults(id)
    return log
  }

  /** @throws NS_E_BLOB_MISSING if the job has no such file, or it has changed */
  async byName(id: string, name: string, sha256: string): Promise<ReadableResult> {
    const log = await this.#log(id)
    const file = log.filesOf(Number.parseInt(name)).find(logged => log.nameOf(logged) === name)
    if (file === undefined) throw new NightshiftError('NS_E_BLOB_MISSING', `job ${id} has no output ${name}`)
    const readable = await this.#readable(log, file)
    // A retry may have replaced the file since the link was made.
    if (readable === undefined || log.files.get(file.path)?.sha256 !== sha256) throw changedError(file)
    return readable
  }

  /** @throws NS_E_BLOB_MISSING if a file has changed, because an archive cannot say that it is incomplete */
  async archiveEntries(id: string): Promise<readonly ArchiveEntry[]> {
    const log = await this.finalLog(id)
    const entries: ArchiveEntry[] = []
    for (const file of log.files.values()) {
      const readable = await this.#readable(log, file)
      if (readable === undefined) throw changedError(file)
      entries.push({ path: defuseGitPath(log.nameOf(file)), size: readable.size, open: () => readable.read() })
    }
    return entries
  }

  /**
   * Undefined if no result that was listed lately has this hash.
   * @throws NS_E_BLOB_MISSING if all that had it have changed
   */
  async byHash(sha256: string): Promise<ReadableResult | undefined> {
    let changed: LoggedFile | undefined
    for (const log of [...this.#logs.values()].reverse())
      for (const path of log.pathsByHash.get(sha256) ?? []) {
        const file = log.files.get(path)
        if (file?.sha256 !== sha256) continue
        const readable = await this.#readable(log, file)
        if (readable !== undefined) return readable
        changed ??= file
      }
    if (changed !== undefined) throw changedError(changed)
    return undefined
  }

  async #readable(log: CommitLogReader, file: LoggedFile): Promise<ReadableResult | undefined> {
    const verified = await this.#verify(log, file)
    return verified && { size: verified.size, read: start => readVerified(verified, start) }
  }

  async #verify(log: CommitLogReader, file: LoggedFile): ReturnType<typeof verifyCommittedFile> {
    const verified = await verifyCommittedFile(file)
    const isNews = verified !== undefined && (file.sha256 === undefined || verified.changedMs !== file.changedMs)
    if (isNews) await log.noteHash(verified)
    return verified
  }

  async #log(id: string): Promise<CommitLogReader> {
    const log = this.#logs.get(id) ?? new CommitLogReader(this.#jobs.commitLogOf(id))
    this.#logs.set(id, log)
    await log.update()
    return log
  }
}

function noResults(id: string): NightshiftError {
  return new NightshiftError('NS_E_JOB_STATE', `the results of job ${id} went only to the program that ran it`, {
    remedy:
      'in Python, Executor(name=...) keeps results for the next run; ' +
      'a "map" of an earlier release has left its files in its directory'
  })
}
