import { isWithin } from '../../../fs/entries.ts'
import type { Intent } from '../../../protocol/commands.ts'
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
  /** Resolves with whether other commands have committed changes that this one must see before it goes on. */
  readonly ask: (intent: Intent) => Promise<boolean>
  readonly unlock: (path: string) => void
}

/** Follows one run of a command, and holds its first connection and its locks until the scheduler permits them. */
export class Observation implements ObserverListener {
  /** the files that it has written or tried to, by absolute path */
  readonly files = new Map<string, ObservedFile>()
  hasEnded = false
  /** it has tried to connect to something that it cannot reach without the network */
  wantedNetwork = false
  /** it was pinned to another machine when it connected to `localhost` */
  usedOtherLocalhost = false
  /** a signal has interrupted an observed call, which may then have failed with EINTR */
  wasInterrupted = false
  /** it was killed to start again: after an interruption, or at a lock whose last holder's changes it could not see */
  needsNewView = false
  readonly #open: OpenView
  readonly #layout: ViewLayout
  readonly #permits: Permits
  readonly #mayRestart: boolean
  readonly #startedAt = performance.now()
  #connection: { readonly kind: Intent['kind']; readonly permit: Promise<unknown> } | undefined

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

  /** Only the first connection is asked for, so no later one can move the command. */
  async connect(kind: 'loopback' | 'outside'): Promise<void> {
    this.#connection ??= { kind, permit: this.#permits.ask({ kind }) }
    await this.#connection.permit
  }

  /** Takes over the files of a checkpoint. One whose use was not observed may have been read. */
  restore(paths: readonly string[], known: ReadonlyMap<string, ObservedFile>): void {
    for (const path of paths) this.files.set(path, known.get(path) ?? { use: 'read', baseSize: 0 })
  }

  onCall([id = '', kind, subject = '', ...details]: readonly string[]): void {
    if (this.needsNewView) return
    const path = subject.startsWith(this.#pathPrefix) ? subject.slice(this.#pathPrefix.length) : subject
    const resume = (isFinal = false): void => this.#open.view.launcher.send(['resume', id, Number(isFinal)])
    if (kind === 'unlock') this.#permits.unlock(path)
    else if (kind === 'connect') void this.#onConnect(Buffer.from(subject, 'hex'), details).then(resume)
    // A failed refresh means that the launcher or the job has ended, which the run reports.
    else if (kind === 'lock')
      void this.#lock(path).then(
        () => resume(),
        () => this.#restart() || resume()
      )
    else if (this.#open.watched !== 'none') {
      this.wasInterrupted = true
      if (performance.now() - this.#startedAt < MAX_DISCARDED_MS) this.#restart()
    }
  }

  onReport(report: string): void {
    for (const [path, file] of parseAccesses(report, this.#pathPrefix, this.#open.watched === 'all')) {
      // After a checkpoint the command goes on with the files that it has written.
      const first = this.files.get(path) ?? file
      this.files.set(path, first.use === 'appended' && file.use !== 'unknown' ? { ...first, use: file.use } : first)
    }
  }

  /** Resolves with whether further connections to this address need no question. */
  async #onConnect(address: Buffer, [pid, program = '', ...ownSockets]: readonly string[]): Promise<boolean> {
    const { network, caller, snapshot } = this.#layout
    const destination = destinationOf(address, network || this.#open.kind === 'unsandboxed-copy')
    const port = portOf(address) ?? 0
    const isElsewhere = destination === 'loopback' && (caller ?? snapshot) !== undefined
    const mayBeOwn = destination !== 'outside' && ownSockets.length > 0
    const listeners = isElsewhere || mayBeOwn ? listenersOn(port, pid) : []
    if (listeners.some(inode => ownSockets.includes(inode))) return true
    if (destination === undefined) this.wantedNetwork ||= wantsNetwork(address, program)
    else if (isElsewhere && listeners.length === 0 && this.#connection === undefined) {
      // This reaches nobody here. The command may be waiting for a server of its own, or for one of the caller's.
      await this.#permits.ask({ kind: 'loopback', unusedPort: port })
      return false
    } else {
      this.usedOtherLocalhost ||= isElsewhere && this.#connection?.kind === 'outside'
      await this.connect(destination)
    }
    return true
  }

  async #lock(path: string): Promise<void> {
    // Each slot has its own caches, so their locks protect nothing that is shared.
    if (isWithin(path, this.#layout.caches)) return
    const isBehind = await this.#permits.ask({ kind: 'lock', path })
    if (!isBehind || this.hasEnded) return
    const { view } = this.#open
    if (view.refresh !== undefined) await view.refresh()
    else if (this.#mayRestart) this.#restart()
  }

  #restart(): boolean {
    if (this.hasEnded || this.isPinned) return false
    this.needsNewView = true
    this.#open.view.launcher.send(['signal', 'KILL'])
    return true
  }
}
