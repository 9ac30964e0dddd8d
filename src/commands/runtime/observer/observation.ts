import { isWithin } from '../../../fs/entries.ts'
import type { Intent } from '../../../protocol/commands.ts'
import type { ObserverListener } from '../launcher.ts'
import type { OpenView } from '../slot-view.ts'
import type { ViewLayout } from '../view.ts'
import { destinationOf, wantsNetwork } from './addresses.ts'
import { type ObservedFile, parseAccesses } from './file-accesses.ts'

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
  /** it was killed at a lock, because its view could not show what the previous holder had changed */
  needsNewView = false
  readonly #open: OpenView
  readonly #layout: ViewLayout
  readonly #permits: Permits
  readonly #connections = new Map<'loopback' | 'outside', Promise<unknown>>()
  readonly #mayRestart: boolean

  /** @param mayRestart false for a run that follows `needsNewView`, and so has held the lock from its start */
  constructor(open: OpenView, layout: ViewLayout, permits: Permits, mayRestart: boolean) {
    this.#mayRestart = mayRestart
    this.#open = open
    this.#layout = layout
    this.#permits = permits
  }

  get hasActedOutside(): boolean {
    return this.#connections.size > 0
  }

  /** The observer reports the paths that commands see, which differ from the caller's only without a sandbox. */
  get #pathPrefix(): string {
    return this.#open.kind === 'unsandboxed-copy' ? this.#open.view.pathPrefix : ''
  }

  async connect(destination: 'loopback' | 'outside'): Promise<void> {
    const permit = this.#connections.get(destination) ?? this.#permits.ask({ kind: destination })
    this.#connections.set(destination, permit)
    await permit
  }

  /** Takes over the files of a checkpoint. One whose use was not observed may have been read. */
  restore(paths: readonly string[], known: ReadonlyMap<string, ObservedFile>): void {
    for (const path of paths)
      this.files.set(path, known.get(path) ?? { use: 'read', baseSize: 0, hasFailedRename: false })
  }

  onCall([id = '', kind, subject = '', isOwnPort, program = '']: readonly string[]): void {
    const { view, kind: viewKind } = this.#open
    const path = subject.startsWith(this.#pathPrefix) ? subject.slice(this.#pathPrefix.length) : subject
    const resume = (): void => view.launcher.send(['resume', id])
    if (kind === 'unlock') return this.#permits.unlock(path)
    // A failed refresh means that the launcher or the job has ended, which the run reports.
    if (kind === 'lock') return void this.#lock(path).then(resume, () => this.#restart())
    const hasNetwork = this.#layout.network || viewKind === 'unsandboxed-copy'
    const address = Buffer.from(subject, 'hex')
    const destination = destinationOf(address, isOwnPort === '1', hasNetwork)
    this.wantedNetwork ||= destination === undefined && isOwnPort !== '1' && wantsNetwork(address, program)
    if (destination === undefined) resume()
    else void this.connect(destination).then(resume)
  }

  onReport(report: string): void {
    for (const [path, file] of parseAccesses(report, this.#pathPrefix, this.#open.tracesReads)) {
      // After a checkpoint the command goes on with the files that it has written.
      const first = this.files.get(path) ?? file
      this.files.set(path, first.use === 'appended' && file.use !== 'unknown' ? { ...first, use: file.use } : first)
    }
  }

  async #lock(path: string): Promise<void> {
    // Each slot has its own caches, so their locks protect nothing that is shared.
    if (isWithin(path, this.#layout.caches)) return
    const isBehind = await this.#permits.ask({ kind: 'lock', path })
    if (!isBehind || this.hasEnded) return
    const { view } = this.#open
    if (view.refresh !== undefined) await view.refresh()
    else if (this.#mayRestart && !this.hasActedOutside) this.#restart()
  }

  #restart(): void {
    if (this.hasEnded) return
    this.needsNewView = true
    this.#open.view.launcher.send(['signal', 'KILL'])
  }
}
