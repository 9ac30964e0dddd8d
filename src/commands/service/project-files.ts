import { randomUUID } from 'node:crypto'
import { createReadStream, readFileSync, statSync } from 'node:fs'
import { access, constants, opendir, realpath, stat } from 'node:fs/promises'
import { basename, join, resolve } from 'node:path'
import { isWithin } from '../../fs/entries.ts'
import { realLocation } from '../../fs/rooted-dir.ts'
import { LIMITS } from '../../model/limits.ts'
import { isSameEntry } from '../runtime/staging-area.ts'
import { MAX_VIEW_AGE_MS } from '../runtime/view.ts'
import { entryAt, listEntries, readStdin } from '../shared/tree.ts'
import { type CommandSpec, type CommandJobSpec } from '../../model/command.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Assignment, SnapshotEntry } from '../../protocol/commands.ts'
import { osPath } from '../../util/os-string.ts'
import type { PackEntry } from '../../protocol/tracker.ts'
import { yieldIfBusy } from '../../util/yield.ts'
import { isCredential } from './sharing/credentials.ts'
import { hashStream } from '../../util/stream-hash.ts'
import { BLOCK_BYTES } from '../../protocol/caller-files.ts'
import { succeeds } from '../../util/fallible.ts'

const MAX_LINKED_DIRECTORIES = 16
/** They travel with every command. */
const MAX_EDITED_FILES = 100
/** Keeps the comparison of a large snapshot to about a tenth of the coordinator's time. */
const COMPARED_FILES_PER_MS = 10

/**
 * Replaces a job's directories by their real paths. A symlink in `cwd` to a directory, such as `results` on a scratch
 * disk, makes that directory writable.
 * @throws NS_E_PLATFORM if this process does not see the caller's directory
 */
export async function resolveDirectories(
  spec: CommandJobSpec
): Promise<CommandJobSpec & { readonly cwdInode: string }> {
  const cwd = await realDirectory(spec.cwd)
  const cwdInode = cwd === undefined ? '' : String((await stat(cwd, { bigint: true })).ino)
  if (cwd === undefined || cwdInode !== (spec.cwdInode ?? cwdInode))
    throw new NightshiftError('NS_E_PLATFORM', `the coordinator does not see the directory ${spec.cwd}`, {
      remedy: 'submit from the machine and user that run the coordinator'
    })
  if (spec.persistent !== undefined) {
    const sources = await Promise.all([...(spec.persistent.paths ?? []), ...(spec.writable ?? [])].map(realDirectory))
    return { ...spec, cwd, cwdInode, writable: sources.filter(path => path !== undefined) }
  }
  const writable: string[] = []
  for (const path of spec.writable ?? []) {
    const real = await realDirectory(path)
    if (real === undefined)
      throw new NightshiftError('NS_E_USAGE', `${path} is not a directory`, { remedy: 'create it, or name another' })
    writable.push(real)
  }
  return {
    ...spec,
    cwd,
    cwdInode,
    writable: spec.inPlace === true ? [] : [...writable, ...(await linkedDirectories(cwd))]
  }
}

async function linkedDirectories(cwd: string): Promise<string[]> {
  const found: string[] = []
  for await (const entry of await opendir(cwd, { bufferSize: 1024 }).catch(() => [])) {
    const real = entry.isSymbolicLink() ? await realDirectory(join(cwd, entry.name)) : undefined
    if (real === undefined || isWithin(cwd, [real])) continue
    const isWritable = await succeeds(access(real, constants.W_OK))
    if (isWritable && found.push(real) === MAX_LINKED_DIRECTORIES) break
  }
  return found
}

async function realDirectory(path: string): Promise<string | undefined> {
  const stats = await stat(path).catch(() => undefined)
  return stats?.isDirectory() === true ? await realpath(path) : undefined
}

/** What a machine can fetch, by key. */
export type FileSource = Pick<ProjectFiles, 'has' | 'read' | 'hashPack'>

/** The caller's files that other machines may fetch. Each is read when a machine asks for it, and never stored. */
export class ProjectFiles {
  readonly #scope: { readonly cwd: string; readonly hidden: readonly string[] }
  readonly #paths = new Map<string, string>()
  readonly #stdins = new Map<string, NonNullable<CommandSpec['stdin']>>()
  readonly #id = randomUUID()

  /** the credentials that the snapshot lacks */
  readonly withheld = new Set<string>()
  readonly #basefiles: readonly string[]
  /** the snapshot's files that have not changed, and the paths of those that have */
  #unchanged: readonly SnapshotEntry[] = []
  readonly #edited: string[] = []
  #comparedAt = 0

  constructor(cwd: string, hidden: readonly string[], basefiles: readonly string[] = []) {
    this.#scope = { cwd, hidden }
    this.#basefiles = basefiles.map(path => realLocation(path))
  }

  /** Whether a file stays out of the snapshot. */
  withholds(path: string): boolean {
    const isWithheld = this.#isCredential(path)
    if (isWithheld) this.withheld.add(path)
    return isWithheld
  }

  offerSnapshot(paths: readonly string[]): readonly SnapshotEntry[] {
    const listed = listEntries(paths, { ...this.#scope, isRecursive: false })
    const entries = listed.filter(({ kind, path }) => kind !== 'file' || !this.withholds(path))
    this.#unchanged = entries.filter(({ kind }) => kind === 'file')
    this.#comparedAt = performance.now()
    return this.#offer(entries)
  }

  /**
   * A command's files, and those of the snapshot that were edited since.
   * @param mayShare decides on a credential in a directory that the command names. After a refusal, nothing is offered
   */
  offerNamed(named: readonly string[], mayShare: (credential: string) => boolean): readonly SnapshotEntry[] {
    const entries = listEntries([...named, ...this.#findEdited()], { ...this.#scope, isRecursive: true })
    const exact = new Set(named.map(path => realLocation(resolve(this.#scope.cwd, path))))
    const credentials = entries.filter(
      ({ kind, path }) => kind === 'file' && !exact.has(path) && this.#isCredential(path)
    )
    return credentials.every(({ path }) => mayShare(path)) ? this.#offer(entries) : []
  }

  #isCredential(path: string): boolean {
    return !isWithin(path, this.#basefiles) && isCredential(path, this.#scope.cwd)
  }

  #offer(entries: readonly SnapshotEntry[]): readonly SnapshotEntry[] {
    for (const entry of entries) if (entry.kind === 'file') this.#paths.set(entry.key, entry.path)
    return entries
  }

  #findEdited(): readonly string[] {
    const intervalMs = Math.max(MAX_VIEW_AGE_MS, this.#unchanged.length / COMPARED_FILES_PER_MS)
    if (performance.now() - this.#comparedAt < intervalMs) return this.#edited
    this.#unchanged = this.#unchanged.filter(entry => {
      if (this.#edited.length >= MAX_EDITED_FILES || isSameEntry(entry, entryAt(entry.path))) return true
      if (!this.withholds(entry.path)) this.#edited.push(entry.path)
      return false
    })
    this.#comparedAt = performance.now()
    return this.#edited
  }

  share(key: string, path: string): void {
    this.#paths.set(key, path)
  }

  unshare(key: string): void {
    this.#paths.delete(key)
  }

  /** An assignment as another machine needs it. */
  attach(
    { command: { stdin, files: _, ...command }, ...rest }: Assignment,
    entries: readonly SnapshotEntry[] = []
  ): Assignment {
    const assignment = { ...rest, command, entries }
    if (stdin === undefined) return assignment
    const stdinKey = `${this.#id}-${command.seq}`
    this.#stdins.set(stdinKey, stdin)
    return { ...assignment, stdinKey }
  }

  finished(seq: number): void {
    this.#stdins.delete(`${this.#id}-${seq}`)
  }

  has(key: string): boolean {
    return this.#paths.has(key)
  }

  /** The SHA-256 of these files' concatenation. Rejects if one is unreadable or no longer the version in its key. */
  async hashPack(files: readonly PackEntry[], signal: AbortSignal): Promise<string> {
    return await hashStream(async add => {
      for (const { key, size } of files) {
        for await (const bytes of this.read(key)) {
          signal.throwIfAborted()
          await add(bytes)
        }
        const path = this.#paths.get(key) ?? ''
        const entry = entryAt(path)
        // a shared value is immutable, and named after its key
        if (entry?.kind !== 'file' || entry.size !== size || (entry.key !== key && basename(path) !== key))
          throw new Error(`${path} has changed`)
        await yieldIfBusy()
      }
    })
  }

  async *read(key: string): AsyncGenerator<Uint8Array> {
    const [path, stdin] = [this.#paths.get(key), this.#stdins.get(key)]
    if (stdin !== undefined) yield* readStdin(stdin, this.#scope.cwd)
    else if (path === undefined) throw new Error('the file is not part of the job')
    else if (statSync(osPath(path)).size <= LIMITS.commandInlineBytes) yield readFileSync(osPath(path))
    else yield* createReadStream(osPath(path), { highWaterMark: BLOCK_BYTES }) as AsyncIterable<Buffer>
  }
}
