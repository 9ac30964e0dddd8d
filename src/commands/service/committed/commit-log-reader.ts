import { hash } from 'node:crypto'
import { appendFile, open } from 'node:fs/promises'
import { relative } from 'node:path'
import { containsPath } from '../../../fs/entries.ts'
import { createSemaphore } from '../../../util/limits/semaphore.ts'
import type { CommitLine, CommitLogLine, CommittedFile, CommittedOutcome } from '../../../model/commit-log.ts'
import { pathProblem } from '../../../model/paths.ts'
import { isAlive } from '../../../runtime/processes.ts'
import { ignoreMissing, orUndefined } from '../../../util/fallible.ts'

export interface LoggedFile extends CommittedFile {
  /** the last command that wrote it */
  readonly seq: number
}

export interface LoggedCommand {
  outcome?: CommittedOutcome
  readonly paths: Set<string>
}

const NEWLINE = 0x0a

/** What a job's commit log (model/commit-log.ts) says so far. */
export class CommitLogReader {
  readonly commands = new Map<number, LoggedCommand>()
  /** by absolute path */
  readonly files = new Map<string, LoggedFile>()
  /** the paths that have had a hash, whose files may have another by now */
  readonly pathsByHash = new Map<string, Set<string>>()
  /** the command of each line, for readers that follow the job */
  readonly sequence: number[] = []
  /** undefined while the log is empty */
  cwd: string | undefined
  /** the client has committed all that it will */
  isComplete = false
  /** the client's final count of successful commands, if it gave one */
  succeeded: number | undefined
  readonly #path: string
  readonly #exclusive = createSemaphore(1)
  #writer: string | undefined
  #position = 0

  constructor(path: string) {
    this.#path = path
  }

  /** Whether the client may still add lines. */
  get isOpen(): boolean {
    return this.#writer !== undefined && isAlive(this.#writer)
  }

  /** Reads the lines that were added. */
  async update(): Promise<void> {
    await this.#exclusive(async () => {
      const file = await open(this.#path).catch(ignoreMissing)
      let rest = Buffer.alloc(0)
      for await (const part of (file?.createReadStream({ start: this.#position }) ?? []) as AsyncIterable<Buffer>) {
        const bytes = Buffer.concat([rest, part])
        const end = bytes.lastIndexOf(NEWLINE) + 1
        for (const text of bytes.toString('utf8', 0, end).split('\n')) {
          // A crash may have cut a line off.
          const line = text === '' ? undefined : orUndefined(() => JSON.parse(text) as CommitLogLine)
          if (line !== undefined) this.#load(line)
        }
        this.#position += end
        rest = bytes.subarray(end)
      }
    })
  }

  /** Remembers the hash of a file, and at which ctime it had it. */
  async noteHash(file: CommittedFile): Promise<void> {
    const line: CommitLogLine = { type: 'hashed', file }
    this.#load(line)
    // On a full disk the file is only hashed again after a restart.
    await appendFile(this.#path, `\n${JSON.stringify(line)}\n`).catch(() => undefined)
  }

  filesOf(seq: number): readonly LoggedFile[] {
    return [...(this.commands.get(seq)?.paths ?? [])].sort().flatMap(path => this.files.get(path) ?? [])
  }

  /** A file's name among the results. As in an isolated job, each command has a directory. */
  nameOf({ seq, path }: LoggedFile): string {
    const cwd = this.cwd ?? '/'
    const inside = containsPath(cwd, path) ? relative(cwd, path) : `from-outside${path}`
    const escape = (character: string): string => `%${(character.charCodeAt(0) & 0xff).toString(16).padStart(2, '0')}`
    const name = `${seq}/${inside}`.replace(/[\u0000-\u001f\u007f\\\p{Surrogate}]/gu, escape).normalize('NFC')
    return pathProblem(name) === undefined ? name : `${seq}/${hash('sha256', path).slice(0, 16)}`
  }

  #load(line: CommitLogLine): void {
    switch (line.type) {
      case 'opened':
        this.cwd = line.cwd
        this.#writer = line.process
        this.isComplete = false
        break
      case 'closed':
        this.#writer = undefined
        this.isComplete = line.isComplete
        this.succeeded = line.succeeded
        break
      case 'commit':
        this.#loadCommit(line)
        break
      case 'hashed': {
        const known = this.files.get(line.file.path)
        if (known !== undefined && isSameVersion(known, line.file)) this.#put({ ...line.file, seq: known.seq })
      }
    }
  }

  #loadCommit({ seq, outcome, files, removed = [], isRepeated }: CommitLine): void {
    const command = this.commands.getOrInsertComputed(seq, () => ({ paths: new Set<string>() }))
    this.sequence.push(seq)
    if (outcome !== undefined) command.outcome = outcome
    if (isRepeated !== true)
      for (const path of [...(outcome === undefined ? [] : command.paths), ...removed]) this.#drop(path)
    for (const file of files) {
      const known = this.files.get(file.path)
      if (isRepeated === true && known !== undefined && isSameVersion(known, file)) continue
      this.#drop(file.path)
      this.#put({ ...file, seq })
    }
  }

  #put(file: LoggedFile): void {
    const { path, seq, sha256 } = file
    this.files.set(path, file)
    this.commands.get(seq)?.paths.add(path)
    if (sha256 !== undefined)
      this.pathsByHash.set(sha256, (this.pathsByHash.get(sha256) ?? new Set<string>()).add(path))
  }

  #drop(path: string): void {
    const known = this.files.get(path)
    if (known !== undefined) this.commands.get(known.seq)?.paths.delete(path)
    this.files.delete(path)
  }
}

function isSameVersion(a: CommittedFile, b: CommittedFile): boolean {
  return a.size === b.size && a.modifiedMs === b.modifiedMs
}
