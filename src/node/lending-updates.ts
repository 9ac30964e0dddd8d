import type { Transport } from '../protocol/transport.ts'
import type { WorkerState } from '../worker/state.ts'
import { lendingTerms, readLending } from './lending.ts'
import type { WorkerPlatforms } from './worker-platforms.ts'
import type { WorkerLoop } from './worker-watches.ts'

const POLL_MS = 2000

interface Parts {
  readonly dataDir: string
  readonly state: WorkerState
  readonly platforms: WorkerPlatforms
  readonly transport: Transport
  readonly loop: WorkerLoop
}

/** Applies a change of `lend` to a running worker, whose tasks a restart would end. */
export class LendingUpdates {
  readonly #parts: Parts
  /** coordinators that it no longer lends to; they stay connected until their tasks are finished and paid */
  readonly #leaving = new Set<string>()
  readonly #ended = Promise.withResolvers<void>()
  #timer: NodeJS.Timeout | undefined

  constructor(parts: Parts) {
    this.#parts = parts
  }

  /** Resolves when the last coordinator has been removed and has no task left here. */
  get ended(): Promise<void> {
    return this.#ended.promise
  }

  /** Reads lending.json again. It has no effect on a worker that does not lend. */
  async reload(): Promise<void> {
    const { dataDir, state, platforms, transport, loop } = this.#parts
    const lending = await readLending(dataDir)
    if (lending === undefined || state.config.lentTo === undefined) return
    const { addresses, needsCgroups, lentTo } = lendingTerms(lending.coordinators)
    for (const peer of state.config.lentTo.keys()) this.#leaving.add(peer)
    for (const peer of lentTo.keys()) this.#leaving.delete(peer)
    platforms.containers.requireCgroups(needsCgroups)
    loop.post({ kind: 'offered', offered: platforms.offered() })
    await loop.request({ kind: 'owner', news: { lentTo } })
    // the offers depend on the consent to containers
    await loop.request({ kind: 'offered', offered: state.offered })
    transport.addPeers(addresses)
    this.#timer ??= setInterval(() => this.#releaseLeaving(), POLL_MS).unref()
  }

  #releaseLeaving(): void {
    const { state, transport } = this.#parts
    if (this.#leaving.size === 0) return
    const busy = new Set([...state.attempts.values()].map(({ coordinator }) => coordinator))
    for (const peer of this.#leaving) {
      if (busy.has(peer)) continue
      this.#leaving.delete(peer)
      transport.removePeer(peer)
    }
    if (this.#leaving.size === 0 && state.config.lentTo?.size === 0) this.#ended.resolve()
  }

  close(): void {
    clearInterval(this.#timer)
  }
}
