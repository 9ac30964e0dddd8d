import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import { isWithin, outermost } from '../../../fs/entries.ts'
import type { CommandTask, JobMachine } from '../../scheduler/task.ts'
import { type CommandJobSpec, type PathChange, sharingOf } from '../../../model/command.ts'
import { errorMessage } from '../../../model/errors.ts'
import { type FileQuery, isInstalledPath, parseBlockKey, type EntryStamp } from '../../../protocol/caller-files.ts'
import type { FileAnswer, JobDirectories, ViewOffer } from '../../../protocol/commands.ts'
import { jobDirectories } from '../../shared/environment.ts'
import { yieldIfBusy } from '../../../util/yield.ts'
import { cacheDirectory } from '../../../util/paths.ts'
import type { FileSource } from '../project-files.ts'
import { completedAccountFiles } from './caller-account.ts'
import { FileServer } from './file-server.ts'
import { hashStream } from '../../../util/stream-hash.ts'

const SHARED_MEMORY = '/dev/shm'
const MAX_PREFETCHED_BLOCKS = 4000

export interface SharingHooks {
  /** whether the caller's machine has a worker in this job, to which a command can move */
  readonly hasCaller: () => boolean
  readonly onCredential: (path: string) => void
}

/** The caller's file system as one job shares it. Only a machine that holds a task of the job gets answers. */
export class SharedView {
  /** undefined if other machines get at most a snapshot */
  readonly offer: ViewOffer | undefined
  /** see `CallerRoot` */
  epoch = 1
  readonly #spec: CommandJobSpec
  readonly #hooks: SharingHooks
  readonly #seen = new WeakSet<CommandTask>()
  /** the blocks of installed programs that were served, in that order */
  readonly #served = new Set<string>()
  readonly #started = new WeakSet<JobMachine>()
  #server: FileServer | undefined

  constructor(spec: CommandJobSpec, dataDir: string, hooks: SharingHooks) {
    this.#spec = spec
    this.#hooks = hooks
    const isOffered = spec.inPlace !== true && spec.placement !== 'local' && sharingOf(spec.env) !== 'snapshot'
    if (!isOffered) return
    const [uid = 0, gid = 0] = [process.getuid?.(), process.getgid?.()]
    this.offer = {
      system: `${process.platform} ${process.arch}`,
      uid,
      gid,
      accountFiles: completedAccountFiles(uid, gid),
      directories: viewDirectories(spec, dataDir)
    }
  }

  async answer(machine: JobMachine, id: number, query: FileQuery): Promise<FileAnswer> {
    try {
      return { type: 'file-answer', id, value: await this.#serverFor(machine).answer(query) }
    } catch (error) {
      return { type: 'file-answer', id, error: errorMessage(error) }
    }
  }

  /** What a machine will probably need, for its first task. */
  prefetchFor(machine: JobMachine): string[] | undefined {
    if (this.#started.has(machine)) return undefined
    this.#started.add(machine)
    return [...this.#served]
  }

  isCurrent(path: string, stamp: EntryStamp): boolean {
    return this.#server?.isCurrent(path, stamp) === true
  }

  /** Call before the client can commit these changes. A command without the network can simply start again. */
  retainVersions(changes: readonly PathChange[]): void {
    const { network, persistent, cwd } = this.#spec
    if (network !== false && persistent === undefined)
      this.#server?.retain(changes.map(({ path }) => resolve(cwd, path)))
  }

  close(): void {
    this.#server?.oldVersions.clear()
  }

  /** Adds the blocks of the caller's files to what a machine can fetch. */
  sourceFor(machine: JobMachine, others: FileSource, isPrefetch: boolean): FileSource {
    const serverFor = (): FileServer => this.#serverFor(machine)
    const served = this.#served
    async function* read(key: string): AsyncGenerator<Uint8Array, void> {
      const block = parseBlockKey(key)
      if (block === undefined) yield* others.read(key)
      else {
        yield await serverFor().read(block, isPrefetch)
        if (isInstalledPath(block.path) && served.size < MAX_PREFETCHED_BLOCKS) served.add(key)
      }
    }
    return {
      read,
      has: key => {
        const block = parseBlockKey(key)
        return block === undefined ? others.has(key) : serverFor().mayRead(block.path)
      },
      hashPack: async (files, signal) => {
        if (files.every(({ key }) => parseBlockKey(key) === undefined)) return await others.hashPack(files, signal)
        return await hashStream(async add => {
          for (const { key } of files) {
            for await (const bytes of read(key)) await add(bytes)
            await yieldIfBusy()
          }
        })
      }
    }
  }

  #serverFor({ assigned }: JobMachine): FileServer {
    if (this.offer === undefined) throw new Error('WITHHELD: this job shares only a snapshot')
    if (assigned.size === 0) throw new Error('NO_TASK')
    this.#server ??= new FileServer(this.#spec, this.offer.directories, this.#hooks.onCredential)
    for (const task of assigned.values()) {
      if (!this.#seen.has(task)) this.#server.rules.addNamed(task.command.files ?? [], !this.#hooks.hasCaller())
      this.#seen.add(task)
    }
    return this.#server
  }
}

/** What is written at once on the caller's machine must be recorded on another one. */
function viewDirectories(spec: CommandJobSpec, dataDir: string): JobDirectories {
  const { cwd, recorded, temporary, caches, hidden } = jobDirectories(spec, spec.env, [dataDir, cacheDirectory()])
  const isPersistent = spec.persistent !== undefined
  const usesSharedMemory = isPersistent || recorded.some(path => isWithin(path, [SHARED_MEMORY]))
  const hasOverlay = usesSharedMemory && existsSync(SHARED_MEMORY) && !recorded.includes(SHARED_MEMORY)
  return {
    cwd,
    hidden,
    recorded: isPersistent ? outermost([...recorded, ...caches]) : recorded,
    temporary: outermost([...temporary, ...(isPersistent ? [] : caches), ...(hasOverlay ? [SHARED_MEMORY] : [])]),
    caches: []
  }
}
