import { isWithin } from '../../../fs/entries.ts'
import type { PermitAnswer, Intent } from '../../../protocol/commands.ts'
import { listenersOn } from '../../shared/listeners.ts'
import type { ObserverListener } from '../launcher.ts'
import type { OpenView } from '../slot-view.ts'
import type { ViewLayout } from '../view.ts'
import { destinationOf, portOf, wantsNetwork } from './addresses.ts'
import { type ObservedFile, parseAccesses } from './file-accesses.ts'

/** Most programs repeat an interrupted call, so a longer run is not given up unless it fails. */
const MAX_DISCARDED_MS = 60_000

/** A command's way to ask the scheduler. A refusal comes as the command's cancellation. */
export interface Permits {
  readonly ask: (intent: Intent) => Promise<PermitAnswer>
  readonly unlock: (path: string, hasChanges: boolean) => void
}

/** Follows one run of a command, and holds its first connection, locks and claims until the scheduler permits them. */
export class Observation implements ObserverListener {
  /** the files that it has written or tried to, by absolute path */
  readonly files = new Map<string, ObservedFile>()
  /** see `ObservedChanges` */
  readonly claims = new Map<string, 'won' | 'lost'>()
  /** the directories that it had found missing before it lost them, which in a shell it would have seen */
  readonly missedDirectories = new Set<string>()
  /** the read-only paths that it has tried to change */
  readonly refusedWrites: string[] = []
  hasEnded = false
  /** it has tried to connect to something that it cannot reach without the network */
  wantedNetwork = false
  /** it was killed on another machine, where it would not have reached the caller's `localhost` */
  needsLocalhost = false
  /** a signal has interrupted an observed call, which may then have failed with EINTR */
  wasInterrupted = false
  /** it was killed to start again: after an interruption, or at a lock whose last holder's changes it could not see */
  needsNewView = false
  readonly #open: OpenView
  readonly #layout: ViewLayout
  readonly #permits: Permits
  readonly #mayRestart: boolean
  readonly #startedAt = performance.now()
  /** the claims of the files that it had created before it connected */
  readonly #lateClaims: Promise<void>[] = []
  #hasCaughtUp = false
  /** the permit of its first connection */
  #connection: Promise<unknown> | undefined

  /** @param mayRestart false for a run that follows a restart at a lock, and so has held it from its start */
  constructor(open: OpenView, layout: ViewLayout, permits: Permits, mayRestart: boolean) {
    this.#mayRestart = mayRestart
    this.#open = open
    this.#layout = layout
    this.#permits = permits
  }

  /** A run that has connected to something is never started again to change its machine or its view. */
  get isPinned(): boolean {
    return this.#open.isObserved && this.#connection !== undefined
  }

  /** The observer reports the paths that commands see, which differ from the caller's only without a sandbox. */
  get #pathPrefix(): string {
    return this.#open.kind === 'unsandboxed-copy' ? this.#open.view.pathPrefix : ''
  }

  /** Only the first connection is asked for. */
  async connect(): Promise<void> {
    await Promise.all(this.#lateClaims)
    if (this.needsNewView) return
    await (this.#connection ??= this.#permits.ask({ kind: 'outside' }))
  }

  /** Takes over the files of a checkpoint. One whose use was not observed may have been read. */
  restore(paths: readonly string[], known: ReadonlyMap<string, ObservedFile>): void {
    for (const path of paths) this.files.set(path, known.get(path) ?? { use: 'read', baseSize: 0 })
  }

  onCall([id = '', kind, subject = '', ...details]: readonly string[]): void {
    if (this.needsNewView) return
    const path = subject.startsWith(this.#pathPrefix) ? subject.slice(this.#pathPrefix.length) : subject
    const resume = (answer: boolean | void): void => {
      if (id !== '0' && !this.needsNewView && !this.needsLocalhost)
        this.#open.view.launcher.send(['resume', id, Number(answer === true)])
    }
    switch (kind) {
      case 'connect':
        return void this.#onConnect(Buffer.from(subject, 'hex'), details).then(resume)
      case 'lock':
        return void this.#lock(path).then(resume)
      case 'claim':
        return void this.#claim(path, details[0] === '1').then(resume)
      case 'outside':
        return void this.#onOutsideWrite(subject, details[0] ?? '').then(resume)
      case 'created':
        return void this.#lateClaims.push(this.#claimLate(path))
      case 'unlock':
        return this.#permits.unlock(path, details[0] === '1')
      default:
        if (this.#open.watched === 'none') return
        this.wasInterrupted = true
        if (performance.now() - this.#startedAt < MAX_DISCARDED_MS) this.#restart()
    }
  }

  onReport(report: string): void {
    const { temporary, recorded } = this.#layout
    const context = {
      pathPrefix: this.#pathPrefix,
      tracesReads: this.#open.watched === 'all',
      isPinned: this.isPinned,
      hasCaughtUp: this.#hasCaughtUp,
      isScratch: (path: string) => isWithin(path, temporary) && !isWithin(path, recorded)
    }
    for (const [path, file] of parseAccesses(report, context)) {
      // After a checkpoint the command goes on with the files that it has written.
      const first = this.files.get(path) ?? file
      this.files.set(path, first.use === 'appended' && file.use !== 'unknown' ? { ...first, use: file.use } : first)
    }
  }

  /** Resolves with whether further connections to this address need no question. */
  async #onConnect(address: Buffer, [pid, program = '', ...ownSockets]: readonly string[]): Promise<boolean> {
    const { network, lacksLocalhost } = this.#layout
    const destination = destinationOf(address, network)
    const port = portOf(address) ?? 0
    const isElsewhere = destination === 'loopback' && lacksLocalhost === true
    const mayBeOwn = destination !== 'outside' && ownSockets.length > 0
    const listeners = isElsewhere || mayBeOwn ? listenersOn(port, pid) : []
    if (listeners.some(inode => ownSockets.includes(inode))) return true
    if (destination === undefined) this.wantedNetwork ||= wantsNetwork(address, program)
    else if (isElsewhere) {
      // If this reaches nobody on either machine, the command may be waiting for a server that is yet to start.
      this.needsLocalhost ||=
        listeners.length > 0 || (await this.#permits.ask({ kind: 'localhost', port })).isTaken === true
      if (this.needsLocalhost) this.#open.view.launcher.send(['signal', 'KILL'])
      return false
    } else await this.connect()
    return true
  }

  async #lock(path: string): Promise<void> {
    // Commands share the real caches, and so the kernel's locks on them.
    if (isWithin(path, this.#layout.caches)) return
    await this.#catchUp(await this.#permits.ask({ kind: 'lock', path }))
  }

  /** Resolves with whether another command has created the directory. */
  async #claim(path: string, wasLookedUp: boolean): Promise<boolean> {
    const grant = await this.#permits.ask({ kind: 'claim', path })
    const isTaken = grant.isTaken === true
    this.claims.set(path, isTaken ? 'lost' : 'won')
    if (isTaken && wasLookedUp) this.missedDirectories.add(path)
    if (isTaken) return true
    this.missedDirectories.delete(path)
    await this.#catchUp(grant)
    return false
  }

  /** If an earlier holder of the name has committed, the command may have created a file that exists. */
  async #claimLate(path: string): Promise<void> {
    const { isBehind } = await this.#permits.ask({ kind: 'lock', path })
    if (isBehind === true && this.#mayRestart) this.#restart()
  }

  async #onOutsideWrite(path: string, call: string): Promise<void> {
    const { temporary, caches, writableMounts = new Map<string, string>() } = this.#layout
    const isWritable = this.#open.kind === 'unsandboxed-copy' || isWithin(path, [...temporary, ...caches])
    // A second run would append a second time.
    if (isWritable && call.startsWith('append')) await this.connect()
    // A program that cannot open a file for updating may do with reading it.
    if (!isWritable && call !== 'update' && !isWithin(path, [...writableMounts.values()])) this.refusedWrites.push(path)
  }

  async #catchUp({ isBehind }: PermitAnswer): Promise<void> {
    if (isBehind !== true || this.hasEnded) return
    const { view } = this.#open
    this.#hasCaughtUp = view.refresh !== undefined
    // A failed refresh means that the launcher or the job has ended, which the run reports.
    if (view.refresh !== undefined) await view.refresh().catch(() => this.#restart())
    else if (this.#mayRestart) this.#restart()
  }

  #restart(): void {
    if (this.hasEnded || this.isPinned) return
    this.needsNewView = true
    this.#open.view.launcher.send(['signal', 'KILL'])
  }
}
