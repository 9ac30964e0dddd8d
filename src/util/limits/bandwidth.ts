import { delay } from '#timers'
import { TokenBucket } from './rate.ts'

const BYTES_PER_MEGABIT = 125_000
const BURST_SECONDS = 0.25
const STEP_MS = 1000

/** Paces the transfers of one direction. Control messages bypass it, so that heartbeats never wait behind content. */
class BandwidthCap {
  #bucket: TokenBucket | undefined

  get isSet(): boolean {
    return this.#bucket !== undefined
  }

  /** @param megabits per second; null lifts the cap */
  set(megabits: number | null): void {
    const rate = (megabits ?? 0) * BYTES_PER_MEGABIT
    this.#bucket = megabits === null ? undefined : new TokenBucket(rate, rate * BURST_SECONDS, performance.now())
  }

  /**
   * Waits until this many bytes may pass.
   * @param onWait is called every second, so that the wait does not count as a stall of the peer
   */
  async take(bytes: number, signal: AbortSignal, onWait?: () => void): Promise<void> {
    for (let leftMs = this.#bucket?.take(bytes, performance.now()) ?? 0; leftMs > 0 && this.isSet; leftMs -= STEP_MS) {
      await delay(Math.min(leftMs, STEP_MS), signal)
      onWait?.()
    }
  }
}

// The caps belong to the process, since peers and registries share the machine's connection.
export const DOWNLOAD_CAP = new BandwidthCap()
export const UPLOAD_CAP = new BandwidthCap()
