import { readFileSync } from 'node:fs'
import { errorMessage } from '../../../model/errors.ts'
import { interfaceBytes } from '../usage.ts'

const LOOK_MS = 1000
const RAISE_MS = 5000
const NOT_RAISED = 'The egress firewall cannot be renewed for now'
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
  readonly #timer = setInterval(() => this.#look(), LOOK_MS).unref()
  /** failing operations; retried on every poll but logged only once */
  readonly #failing = new Set<string>()
  #bytes: number
  #raised = { atMs: performance.now(), bytes: 0 }

  constructor(options: WatchOptions) {
    this.#options = options
    this.#bytes = this.#raised.bytes = this.#readBytes() ?? 0
  }

  close(): void {
    clearInterval(this.#timer)
    this.#countTraffic()
  }

  #look(): void {
    this.#countTraffic()
    if (this.#bytes !== this.#raised.bytes && performance.now() - this.#raised.atMs >= RAISE_MS) void this.#raise()
  }

  async #raise(): Promise<void> {
    this.#raised = { atMs: Infinity, bytes: this.#bytes }
    try {
      await this.#options.raise()
      this.#failing.delete(NOT_RAISED)
    } catch (error) {
      this.#fail(NOT_RAISED, error)
    }
    this.#raised.atMs = performance.now()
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
