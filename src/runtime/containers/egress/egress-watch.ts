import { readFileSync } from 'node:fs'
import { errorMessage } from '../../../model/errors.ts'
import { interfaceBytes } from '../usage.ts'

const POLL_MS = 1000
const REFRESH_MS = 5000
const REFRESH_FAILED = 'The egress firewall cannot be renewed for now'
const NOT_COUNTED = 'The traffic of tasks cannot be counted for now'

interface WatchOptions {
  /** host interface that carries all task traffic */
  readonly bridge: string
  /** reapplies the rules, since the host may reload its firewall or change networks during a task */
  readonly raise: () => Promise<void>
  readonly onTraffic: (bytes: number) => void
  readonly log: (message: string) => void
}

/**
 * Counts egress traffic and refreshes the firewall. Measures at the bridge, because per-container counters vanish with
 * the container and an app can hide them.
 */
export class EgressWatch {
  readonly #options: WatchOptions
  readonly #timer = setInterval(() => this.#poll(), POLL_MS).unref()
  /** failing operations; retried on every poll but logged only once */
  readonly #failing = new Set<string>()
  #bytes: number
  #lastRefresh = { atMs: performance.now(), bytes: 0 }

  constructor(options: WatchOptions) {
    this.#options = options
    this.#bytes = this.#lastRefresh.bytes = this.#readBytes() ?? 0
  }

  close(): void {
    clearInterval(this.#timer)
    this.#countTraffic()
  }

  #poll(): void {
    this.#countTraffic()
    if (this.#bytes !== this.#lastRefresh.bytes && performance.now() - this.#lastRefresh.atMs >= REFRESH_MS)
      void this.#refresh()
  }

  async #refresh(): Promise<void> {
    this.#lastRefresh = { atMs: Infinity, bytes: this.#bytes }
    try {
      await this.#options.raise()
      this.#failing.delete(REFRESH_FAILED)
    } catch (error) {
      this.#fail(REFRESH_FAILED, error)
    }
    this.#lastRefresh.atMs = performance.now()
  }

  #countTraffic(): void {
    const bytes = this.#readBytes() ?? this.#bytes
    // a recreated bridge restarts its counters
    this.#options.onTraffic(bytes < this.#bytes ? bytes : bytes - this.#bytes)
    this.#bytes = bytes
  }

  /** Undefined while this process is out of file descriptors. */
  #readBytes(): number | undefined {
    try {
      const table = readFileSync('/proc/net/dev', 'utf8')
      this.#failing.delete(NOT_COUNTED)
      return interfaceBytes(table, this.#options.bridge)
    } catch (error) {
      this.#fail(NOT_COUNTED, error)
      return undefined
    }
  }

  #fail(what: string, error: unknown): void {
    if (!this.#failing.has(what)) this.#options.log(`${what}: ${errorMessage(error)}`)
    this.#failing.add(what)
  }
}
