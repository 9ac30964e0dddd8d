import { existsSync, mkdirSync, mkdtempSync, statSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { bubblewrapFeatures } from '../../runtime/sandbox/bubblewrap.ts'
import { sshConfigMounts } from '../runtime/ssh-config.ts'
import { ownCpuLevel } from '../shared/cpu-level.ts'
import { commandEnvironment, jobDirectories, viewEnvironment, withAllocatedGpus } from '../shared/environment.ts'
import { withheldIn } from '../shared/secrets.ts'
import { observedFailure } from '../runtime/caller/verdict.ts'
import { SecretUse } from '../runtime/secret-use.ts'
import type { Variables } from '../../model/task.ts'
import { tryReadText } from '../../util/try-read.ts'
import { CAN_MOUNT } from '../runtime/launcher.ts'
import type { ViewKind } from '../runtime/slot-view.ts'
import { StagingArea } from '../runtime/staging-area.ts'
import type { CallerAccess } from '../runtime/view.ts'
import { JobVenv } from '../python-env/job-venv.ts'
import type { PythonProvision } from '../python-env/provide.ts'
import { type CommandJobSpec, localhostOf } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import { parseBlockKey } from '../../protocol/caller-files.ts'
import type {
  CoordinatorJobMessage,
  JobOrigin,
  OpenMessage,
  PythonRequest,
  Sender,
  SnapshotEntry,
  ViewOffer,
  WorkerJobMessage
} from '../../protocol/commands.ts'
import { removeDirectory } from '../../fs/remove-tree.ts'
import { commandScratch } from '../../util/paths.ts'
import { CallerLink } from './caller-link.ts'
import { ownMounts, type RootLease } from './caller-roots.ts'
import type { CommandHost } from './command-host.ts'
import { CommandQueue } from './command-queue.ts'
import { Downloads, type FileLease, type PackSource } from './downloads.ts'
import type { HeldResults } from './held-results.ts'
import { JobLink } from './job-link.ts'
import { withSources } from './task-runner.ts'

const USE_SNAPSHOT =
  'with --share snapshot or NIGHTSHIFT_SHARE=snapshot, it runs its own programs on a copy of the project'

/** How commands get the caller's files. With none of these, they run in place on a shared file system. */
interface FileAccess {
  readonly isLocal?: boolean
  readonly view?: { readonly offer: ViewOffer; readonly caller: CallerAccess }
  readonly entries?: readonly SnapshotEntry[]
  readonly python?: PythonRequest | undefined
}

interface JobParts {
  readonly peer: string
  readonly to: Sender<WorkerJobMessage>
  readonly packs: PackSource
  /** only for a resumable job */
  readonly held: HeldResults | undefined
}

/** Without a view, nothing tells which programs a command reads. In place, no run can be taken back either. */
function refuseWithoutSecrets(env: Variables, snapshot: StagingArea | undefined): void {
  const use = new SecretUse(env)
  use.inEntries([...(snapshot?.staged.values() ?? [])].map(({ entry }) => entry))
  const [withheld] = snapshot === undefined ? withheldIn(env) : []
  const failure = withheld === undefined ? use.failure : observedFailure({ kind: 'secret', path: withheld })
  if (failure !== undefined) throw new Error(`${failure.message.replace(/^it/, 'a command')}; ${failure.advice}`)
}

/** A job on one worker: finds out how its commands can see the caller's directory, then hands them to a queue. */
export class WorkerJob {
  queue: CommandQueue | undefined
  readonly #host: CommandHost
  readonly #jobId: string
  readonly #peer: string
  readonly #to = new JobLink()
  readonly #held: HeldResults | undefined
  readonly #spec: CommandJobSpec
  readonly #origin: JobOrigin
  readonly #downloads: Downloads
  readonly #closed = new AbortController()
  readonly #callerLink: CallerLink
  #rootLease: RootLease | undefined
  #ready: Extract<WorkerJobMessage, { type: 'ready' }> | undefined
  /** the coordinator has seen its first `ready`, and so knows that earlier commands are gone */
  #isConfirmed = false
  #dir: string | undefined
  #snapshotFiles: FileLease | undefined
  #preparing = Promise.resolve()

  constructor(host: CommandHost, { spec, origin, view }: OpenMessage, { peer, to, packs, held }: JobParts) {
    this.#host = host
    this.#jobId = packs.jobId
    this.#peer = peer
    this.#to.attach(to)
    this.#held = held
    this.#spec = host.state.config.ephemeral === undefined ? spec : withAllocatedGpus(spec)
    this.#origin = origin
    this.#downloads = new Downloads(
      host.cache,
      (keys, isPrefetch) => this.#to.send({ type: 'fetch', keys, isPrefetch }),
      packs
    )
    this.#callerLink = new CallerLink(this.#to, this.#downloads, host.cache, this.#closed.signal)
    if (this.#isCallersMachine()) this.#preparing = this.#prepare({ isLocal: true })
    else if (view === undefined) to.send({ type: 'remote' })
    else this.#preparing = this.#prepareView(peer, view)
  }

  /** Whether it has something to go on with after a disconnection. */
  get isReady(): boolean {
    return this.#ready !== undefined
  }

  /** Running commands go on. */
  detach(): void {
    this.#to.detach()
    this.queue?.disconnect()
    this.#callerLink.interrupt()
    this.#downloads.interrupt()
  }

  /** Continues a detached job on a new connection, or for a reopened one. */
  attach(to: Sender<WorkerJobMessage>): void {
    this.#to.attach(to)
    this.#rootLease?.root.use(this.#callerLink)
    this.#sendReady()
  }

  handle(message: Exclude<CoordinatorJobMessage, { type: 'open' | 'close' }>, payload: Uint8Array): void {
    this.#isConfirmed ||= message.type === 'grant'
    if (message.type === 'run' && message.assignment.prefetch !== undefined)
      void this.#callerLink.prefetch(message.assignment.prefetch.flatMap(key => parseBlockKey(key) ?? []))
    if (message.type === 'blob') this.#downloads.receive(message, payload)
    else if (message.type === 'file-answer') this.#callerLink.receive(message)
    else if (message.type === 'snapshot') this.#preparing = this.#prepare(message)
    else if (message.type === 'secrets') this.queue?.reveal(message.env)
    else if (message.type === 'checkpoint-received') this.#to.confirmCheckpoint(message.blob)
    else if (message.type === 'output-wanted')
      this.#to.send({ type: 'output-so-far', commands: this.queue?.outputSoFar() ?? [] })
    else if (message.type !== 'nonce') this.queue?.handle(message)
    else if (existsSync(message.path)) this.#preparing = this.#prepare({})
    else
      this.#to.send({
        type: 'refused',
        reason: `--in-place needs a shared file system, and it does not see ${this.#spec.cwd}`
      })
  }

  async close(): Promise<void> {
    this.#closed.abort()
    this.#to.detach()
    const closing = this.queue?.close()
    this.#callerLink.interrupt()
    this.#downloads.close()
    await Promise.all([closing, this.#preparing])
    await this.#rootLease?.release()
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

  async #prepare(access: FileAccess): Promise<void> {
    const { isLocal = false, view } = access
    const cpuLevel = view && (await ownCpuLevel())
    try {
      await this.#openQueue(access)
    } catch (error) {
      return this.#to.send({ type: 'refused', reason: errorMessage(error) })
    }
    const gpus = this.#gpuCount(isLocal)
    this.#ready = { type: 'ready', isLocal, gpus, hasView: view !== undefined, cpuLevel }
    this.#sendReady()
  }

  async #prepareView(peer: string, offer: ViewOffer): Promise<void> {
    const system = `${process.platform} ${process.arch}`
    try {
      if (offer.system !== system) throw new Error(`it runs ${system}, and this machine ${offer.system}`)
      if (this.#host.forcedView.length > 0) throw new Error('its worker has NIGHTSHIFT_COMMAND_VIEW set')
      if (!CAN_MOUNT || this.#host.isolation !== 'namespaces') throw new Error('it has no sandbox')
      const secrets = withheldIn(viewEnvironment(this.#spec, false))
      this.#rootLease = await this.#host.roots.lease(peer, this.#spec.persistent !== undefined, secrets)
    } catch (error) {
      return this.#refuseView(errorMessage(error))
    }
    const { root } = this.#rootLease
    root.use(this.#callerLink)
    const giveUp = (why: string): void => void this.#giveUpView(why)
    await this.#prepare({ view: { offer, caller: { root, uid: offer.uid, gid: offer.gid, giveUp } } })
  }

  #refuseView(why: string): void {
    const remedy = this.#spec.needsView === true ? '' : `; ${USE_SNAPSHOT}`
    this.#to.send({ type: 'refused', reason: `it cannot see this machine's file system: ${why}${remedy}` })
  }

  async #giveUpView(why: string): Promise<void> {
    await this.queue?.drain()
    if (!this.isReady) return
    this.#refuseView(why)
    this.#ready = undefined
    this.detach()
    await this.queue?.close()
  }

  #sendReady(): void {
    const holdings = this.#held && this.queue?.holdings(this.#isConfirmed)
    if (this.#ready === undefined) return
    const { proofFile } = this.#origin
    const proof = this.#ready.isLocal && proofFile !== undefined ? tryReadText(proofFile) : undefined
    this.#to.send({ ...this.#ready, holdings, proof })
  }

  async #openQueue({ isLocal = false, view, entries, python }: FileAccess): Promise<void> {
    const [host, spec, to] = [this.#host, this.#spec, this.#to]
    const gpus = this.#gpuCount(isLocal)
    if (gpus < (spec.gpus ?? 0))
      throw new Error(`your CUDA_VISIBLE_DEVICES or ROCR_VISIBLE_DEVICES leaves ${gpus} of its GPUs, fewer than --gpus`)
    mkdirSync(commandScratch(host.dataDir), { recursive: true, mode: 0o700 })
    const dir = (this.#dir = mkdtempSync(join(commandScratch(host.dataDir), 'job-')))
    const hasGpuDriver = host.gpus.devices().some(({ driverFiles }) => Object.keys(driverFiles).length > 0)
    const env = view === undefined ? commandEnvironment(spec, isLocal) : viewEnvironment(spec, hasGpuDriver)
    const dataDirs = [host.dataDir, ...(isLocal ? [this.#origin.dataDir] : [])]
    const directories = view?.offer.directories ?? jobDirectories(spec, env, dataDirs)
    const viewKind = this.#bestView(isLocal)
    const place = { dir, layout: directories, isSandboxed: viewKind !== 'unsandboxed-copy' }
    const venv = python && (await JobVenv.create(this.#provision(python, env), place))
    const snapshot = entries && (await this.#stageSnapshot(venv?.extendSnapshot(entries) ?? entries, dir))
    if (!isLocal && view === undefined) refuseWithoutSecrets(env, snapshot)
    const wantsNetwork = spec.network !== false
    const isSandboxed = viewKind === 'overlay' || viewKind === 'copy'
    if (!wantsNetwork && !(isSandboxed && (await bubblewrapFeatures()).unshareNet))
      throw new Error('--no-network needs a sandbox with network namespaces, which commands do not get there')
    const needsSshConfig = wantsNetwork && isSandboxed && view === undefined
    const layout = {
      ...directories,
      mounts: new Map([...(venv?.mounts ?? []), ...(needsSshConfig ? sshConfigMounts(dir) : [])]),
      writableMounts: view && ownMounts(view.offer, host.gpus.devices(), dir),
      imported: [],
      snapshot,
      caller: view?.caller,
      network: wantsNetwork,
      lacksLocalhost: !isLocal && localhostOf(spec.env) === 'caller',
      seesCommits: spec.lockstep === true,
      niceness: host.state.owner.rules?.nice ?? 0
    }
    const notify = (message: string): void => to.send({ type: 'notice', message })
    if (viewKind === 'unsandboxed-copy')
      notify('there is no sandbox, so a write to an absolute path takes effect at once')
    const context = { spec, env: venv?.activate(env) ?? env, redirect: venv?.redirect, layout, dir, viewKind, notify }
    this.#closed.signal.throwIfAborted()
    if (!isLocal) this.#held?.createDirectory()
    const blobDir = isLocal ? this.#origin.blobDir : (this.#held?.dir ?? dir)
    const services = { host, jobId: this.#jobId, peer: this.#peer, link: to, context, blobDir, isLocal }
    this.queue = new CommandQueue(services, this.#downloads, this.#held)
  }

  #provision(request: PythonRequest, commandEnv: NodeJS.ProcessEnv): PythonProvision {
    return {
      request,
      callerHome: this.#spec.env['HOME'],
      cache: this.#host.venvs,
      // an interpreter may need the libraries that its commands get
      env: { ...process.env, LD_LIBRARY_PATH: commandEnv['LD_LIBRARY_PATH'] },
      commandEnv,
      signal: this.#closed.signal,
      notify: message => this.#to.send({ type: 'notice', message }),
      withFiles: async (entries, use) => {
        const lease = this.#lease(entries)
        try {
          const { paths, errors } = await lease.files
          if (errors.length > 0) throw new Error(`your Python packages could not be fetched: ${errors[0]}`)
          await use(withSources(entries, paths))
        } finally {
          lease.release()
        }
      }
    }
  }

  #lease(entries: readonly SnapshotEntry[]): FileLease {
    // nothing arrives once the job has ended
    if (entries.length > 0) this.#closed.signal.throwIfAborted()
    return this.#downloads.lease(entries.filter(entry => entry.kind === 'file'))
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
    this.#snapshotFiles = this.#lease(entries)
    const { paths, errors } = await this.#snapshotFiles.files
    // a command on the caller's machine could not read such a file either
    const error = errors.find(text => !/^(ENOENT|EACCES)/.test(text))
    if (error !== undefined) throw new Error(`the project could not be fetched: ${error}`)
    const snapshot = new StagingArea(join(dir, 'snapshot'))
    await snapshot.update(withSources(entries, paths))
    return snapshot
  }
}
