import { hash } from 'node:crypto'
import { appendFileSync, readFileSync } from 'node:fs'
import { type Stamp, stampOf, tryLstat } from '../../fs/entries.ts'
import { syncPathsNow } from '../../fs/sync.ts'
import type { CommitLine, CommitLogLine, CommittedFile } from '../../model/commit-log.ts'
import { processMark } from '../../runtime/processes.ts'
import { orUndefined } from '../../util/fallible.ts'
import { osPath } from '../../util/os-string.ts'
import type { Effect, StoredCommandOutcome } from './journal.ts'

/** Hashing larger files would slow down jobs whose results nobody fetches. */
const MAX_HASHED_BYTES = 256 * 1024

interface LoggedCommit {
  readonly key: string
  readonly seq: number
  readonly effects: readonly Effect[]
  readonly ending?: StoredCommandOutcome | undefined
  readonly hasFailed?: boolean
}

/** Writes a job's commit log (model/commit-log.ts). The job does not depend on it, so a failure only ends the log. */
export class CommitLog {
  readonly #cwd: string
  #path: string | undefined
  #hasFiles = false
  #repeated: readonly CommitLine[] = []

  constructor(cwd: string) {
    this.#cwd = cwd
  }

  /**
   * Remembers the commits of the job's earlier runs, for `open` to log again.
   * @param written how those commits left each path
   * @returns the number of their files
   */
  repeat(commits: readonly LoggedCommit[], written: ReadonlyMap<string, Stamp>): number {
    this.#repeated = commits.map(commit => ({
      ...lineOf(commit, path => describeEarlier(path, written.get(path) ?? '')),
      isRepeated: true
    }))
    return new Set(this.#repeated.flatMap(({ files }) => files.map(({ path }) => path))).size
  }

  open(path: string): void {
    if (path === this.#path) return
    this.#path = path
    this.#write([{ type: 'opened', cwd: this.#cwd, process: processMark() ?? String(process.pid) }, ...this.#repeated])
  }

  /** Call right after the commits were applied. */
  add(commits: readonly LoggedCommit[]): void {
    this.#hasFiles ||= commits.some(({ effects }) => effects.length > 0)
    if (this.#path !== undefined) this.#write(commits.map(commit => lineOf(commit, describe)))
  }

  close(isComplete: boolean, succeeded?: number): void {
    this.#write([{ type: 'closed', isComplete, succeeded }])
    if (this.#path !== undefined && this.#hasFiles) syncPathsNow([this.#path])
    this.#path = undefined
  }

  #write(lines: readonly CommitLogLine[]): void {
    if (this.#path === undefined) return
    try {
      // The first newline ends a line that a crash may have cut off.
      appendFileSync(this.#path, `\n${lines.map(line => JSON.stringify(line)).join('\n')}\n`, { mode: 0o600 })
    } catch {
      // Without its last line, the coordinator knows that the log is incomplete.
      this.#path = undefined
    }
  }
}

function lineOf(commit: LoggedCommit, describeFile: (path: string) => CommittedFile | undefined): CommitLine {
  const { key, seq, effects, ending } = commit
  const removed = effects.filter(({ kind }) => kind === 'removed').map(({ path }) => path)
  const kept = new Set(effects.filter(({ kind }) => kind !== 'removed').map(({ path }) => path))
  const hasFailed = commit.hasFailed ?? ending?.exitCode !== 0
  return {
    type: 'commit',
    seq,
    outcome: ending && { key, hasFailed, tries: ending.tries, machine: ending.machine },
    files: [...kept].flatMap(path => describeFile(path) ?? []),
    removed: removed.length === 0 ? undefined : removed
  }
}

function describe(path: string): CommittedFile | undefined {
  const info = tryLstat(path)
  if (info?.isFile() !== true) return undefined
  const content = info.size > MAX_HASHED_BYTES ? undefined : orUndefined(() => readFileSync(osPath(path)))
  const sha256 = content?.length === info.size ? hash('sha256', content) : undefined
  return { path, size: info.size, modifiedMs: info.mtimeMs, changedMs: info.ctimeMs, sha256 }
}

function describeEarlier(path: string, stamp: Stamp): CommittedFile | undefined {
  const info = tryLstat(path)
  const [size, modifiedMs] = stamp.split(':').map(Number)
  if (size === undefined || modifiedMs === undefined || info?.isSymbolicLink() === true) return undefined
  return { path, size, modifiedMs, changedMs: stampOf(info) === stamp ? info?.ctimeMs : undefined }
}
