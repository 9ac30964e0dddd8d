import { existsSync, mkdirSync, mkdtempSync, statSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { commandEnvironment, jobDirectories, withAllocatedGpus } from '../../runtime/commands/environment.ts'
import type { ViewKind } from '../../runtime/commands/slot-view.ts'
import { StagingArea } from '../../runtime/commands/staging-area.ts'
import type { CommandJobSpec } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import type {
  CoordinatorJobMessage,
  JobOrigin,
  Sender,
  SnapshotEntry,
  WorkerJobMessage
} from '../../protocol/commands.ts'
import { removeDirectory } from '../../fs/remove-tree.ts'
import { commandScratch } from '../../util/paths.ts'
import { CommandQueue, type CommandHost, fileKeys, withSources } from './command-queue.ts'
import { Downloads, type FileLease } from './file-cache.ts'

/** A job on one worker: finds out how its commands can see the caller's directory, then hands them to a queue. */
export class WorkerJob {
  queue: CommandQueue | undefined
  readonly #host: CommandHost
  readonly #to: Sender<WorkerJobMessage>
  readonly #spec: CommandJobSpec
  readonly #origin: JobOrigin
  readonly #downloads: Downloads
  #dir: string | undefined
  #snapshotFiles: FileLease | undefined
  #preparing = Promise.resolve()

  constructor(host: CommandHost, to: Sender<WorkerJobMessage>, spec: CommandJobSpec, origin: JobOrigin) {
    this.#host = host
    this.#to = to
    this.#spec = host.state.config.ephemeral === undefined ? spec : withAllocatedGpus(spec)
    this.#origin = origin
    this.#downloads = new Downloads(host.cache, keys => to.send({ type: 'fetch', keys }))
    if (this.#isCallersMachine()) this.#prepare(true)
    else to.send({ type: 'remote' })
  }

  handle(message: Exclude<CoordinatorJobMessage, { type: 'open' | 'close' }>, payload: Uint8Array): void {
    if (message.type === 'blob') this.#downloads.receive(message, payload)
    else if (message.type === 'snapshot') this.#prepare(false, message.entries)
    else if (message.type !== 'nonce') this.queue?.handle(message)
    else if (existsSync(message.path)) this.#prepare(false)
    else
      this.#to.send({
        type: 'refused',
        reason: `--in-place needs a shared file system, and it does not see ${this.#spec.cwd}`
      })
  }

  async close(): Promise<void> {
    const closing = this.queue?.close()
    this.#downloads.close()
    await Promise.all([closing, this.#preparing])
    this.#snapshotFiles?.release()
    this.#host.cache.evict()
    if (this.#dir !== undefined) await removeDirectory(this.#dir)
  }

  #isCallersMachine(): boolean {
    const { host, uid, cwdInode, blobDir } = this.#origin
    const { cwd } = this.#spec
    if (this.#host.forcedView.includes('snapshot') || host !== hostname() || uid !== process.getuid?.()) return false
    return existsSync(blobDir) && existsSync(cwd) && String(statSync(cwd, { bigint: true }).ino) === cwdInode
  }

  #prepare(isLocal: boolean, entries?: readonly SnapshotEntry[]): void {
    this.#preparing = this.#openQueue(isLocal, entries).then(
      () => this.#to.send({ type: 'ready', isLocal, gpus: this.#gpuCount(isLocal) }),
      (error: unknown) => this.#to.send({ type: 'refused', reason: errorMessage(error) })
    )
  }

  async #openQueue(isLocal: boolean, entries: readonly SnapshotEntry[] | undefined): Promise<void> {
    const [host, spec, to] = [this.#host, this.#spec, this.#to]
    const gpus = this.#gpuCount(isLocal)
    if (gpus < (spec.gpus ?? 0))
      throw new Error(`your CUDA_VISIBLE_DEVICES or ROCR_VISIBLE_DEVICES leaves ${gpus} of its GPUs, fewer than --gpus`)
    mkdirSync(commandScratch(host.dataDir), { recursive: true, mode: 0o700 })
    const dir = (this.#dir = mkdtempSync(join(commandScratch(host.dataDir), 'job-')))
    const snapshot = entries === undefined ? undefined : await this.#stageSnapshot(entries, dir)
    const env = commandEnvironment(spec, isLocal)
    const layout = {
      ...jobDirectories(spec, env, [host.dataDir, ...(isLocal ? [this.#origin.dataDir] : [])]),
      imported: [],
      snapshot,
      network: spec.network ?? spec.persistent !== undefined,
      seesCommits: spec.lockstep === true,
      niceness: host.state.owner.rules?.nice ?? 0
    }
    const notify = (message: string): void => to.send({ type: 'notice', message })
    const viewKind = this.#bestView(isLocal)
    if (viewKind === 'unsandboxed-copy')
      notify(
        'there is no sandbox, so commands can use the network, and a write to an absolute path takes effect at once'
      )
    const context = { spec, env, layout, dir, viewKind, notify }
    this.queue = new CommandQueue({
      host,
      to,
      context,
      downloads: this.#downloads,
      blobDir: isLocal ? this.#origin.blobDir : undefined
    })
  }

  #gpuCount(isLocal: boolean): number {
    return this.#host.gpus.devices(commandEnvironment(this.#spec, isLocal)).length
  }

  #bestView(isLocal: boolean): ViewKind {
    if (this.#spec.inPlace === true || (isLocal && this.#spec.persistent !== undefined)) return 'in-place'
    if (this.#host.isolation !== 'namespaces') return 'unsandboxed-copy'
    return this.#host.forcedView.includes('copy') ? 'copy' : 'overlay'
  }

  async #stageSnapshot(entries: readonly SnapshotEntry[], dir: string): Promise<StagingArea> {
    this.#snapshotFiles = this.#downloads.lease(fileKeys(entries))
    const { paths, errors } = await this.#snapshotFiles.files
    // a command on the caller's machine could not read such a file either
    const error = errors.find(text => !/^(ENOENT|EACCES)/.test(text))
    if (error !== undefined) throw new Error(`the project could not be fetched: ${error}`)
    const snapshot = new StagingArea(join(dir, 'snapshot'))
    await snapshot.update(withSources(entries, paths))
    return snapshot
  }
}
