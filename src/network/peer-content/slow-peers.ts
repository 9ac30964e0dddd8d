import { Pace, PACE_TICK_MS } from '../../util/limits/pace.ts'
import { scalePeerTimeout } from '../peer-timeouts.ts'
import { BoundedMap } from '../../util/bounded-map.ts'

const MAX_PEERS = 256

interface WatchedTransfer {
  readonly peer: string
  readonly minBytesPerSecond: number
  readonly onSlow: () => void
}

/** Detects slow and stalled sources. It measures by peer, so that lag adds up over many short transfers. */
export class SlowPeerWatch {
  readonly #transfers = new Set<WatchedTransfer>()
  readonly #paces = new BoundedMap<string, Pace>(MAX_PEERS)
  #ticker: NodeJS.Timeout | undefined

  add(transfer: WatchedTransfer): void {
    this.#transfers.add(transfer)
    this.#paces.set(transfer.peer, this.#paces.get(transfer.peer) ?? new Pace())
    this.#ticker ??= setInterval(() => this.#tick(), scalePeerTimeout(PACE_TICK_MS)).unref()
  }

  record(peer: string, bytes: number): void {
    this.#paces.get(peer)?.record(bytes)
  }

  delete(transfer: WatchedTransfer): void {
    this.#transfers.delete(transfer)
  }

  close(): void {
    clearInterval(this.#ticker)
    this.#ticker = undefined
  }

  #tick(): void {
    if (this.#transfers.size === 0) return this.close()
    for (const [peer, pace] of this.#paces) {
      const transfers = [...this.#transfers].filter(transfer => transfer.peer === peer)
      if (transfers.length === 0) continue
      pace.tick(Math.max(...transfers.map(({ minBytesPerSecond }) => minBytesPerSecond)))
      if (!pace.isSlow) continue
      this.#paces.delete(peer)
      for (const { onSlow } of transfers) onSlow()
    }
  }
}
