import { createHash, randomUUID } from 'node:crypto'
import { createReadStream, readFileSync, statSync } from 'node:fs'
import { access, constants, opendir, realpath, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { LIMITS } from '../../model/limits.ts'
import { entryAt, listEntries, readStdin } from '../shared/tree.ts'
import { isWithin } from '../../runtime/host/machine-programs.ts'
import { type CommandSpec, type CommandJobSpec } from '../../model/command.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Assignment, SnapshotEntry } from '../../protocol/commands.ts'
import { osPath } from '../../util/os-string.ts'
import type { PackEntry } from '../../protocol/tracker.ts'
import { yieldIfBusy } from '../../util/yield.ts'

const READ_BYTES = 256 * 1024
const MAX_LINKED_DIRECTORIES = 16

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
    const isWritable = await access(real, constants.W_OK).then(
      () => true,
      () => false
    )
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

  constructor(cwd: string, hidden: readonly string[]) {
    this.#scope = { cwd, hidden }
  }

  offer(paths: readonly string[], isRecursive: boolean): readonly SnapshotEntry[] {
    const entries = listEntries(paths, { ...this.#scope, isRecursive })
    for (const entry of entries) if (entry.kind === 'file') this.#paths.set(entry.key, entry.path)
    return entries
  }

  share(key: string, path: string): void {
    this.#paths.set(key, path)
  }

  unshare(key: string): void {
    this.#paths.delete(key)
  }

  /** An assignment as another machine needs it. */
  attach({ command: { stdin, files = [], ...command }, ...rest }: Assignment, needsFiles: boolean): Assignment {
    const assignment = { ...rest, command, entries: needsFiles ? this.offer(files, true) : [] }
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
    const hash = createHash('sha256')
    for (const { key, size } of files) {
      for await (const bytes of this.read(key)) {
        signal.throwIfAborted()
        hash.update(bytes)
      }
      const path = this.#paths.get(key) ?? ''
      const entry = entryAt(path)
      // a shared value is immutable, and named after its key
      if (entry?.kind !== 'file' || entry.size !== size || (entry.key !== key && basename(path) !== key))
        throw new Error(`${path} has changed`)
      await yieldIfBusy()
    }
    return hash.digest('hex')
  }

  async *read(key: string): AsyncGenerator<Uint8Array> {
    const [path, stdin] = [this.#paths.get(key), this.#stdins.get(key)]
    if (stdin !== undefined) yield* readStdin(stdin, this.#scope.cwd)
    else if (path === undefined) throw new Error('the file is not part of the job')
    else if (statSync(osPath(path)).size <= LIMITS.commandInlineBytes) yield readFileSync(osPath(path))
    else yield* createReadStream(osPath(path), { highWaterMark: READ_BYTES }) as AsyncIterable<Buffer>
  }
}
