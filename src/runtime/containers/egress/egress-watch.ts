import { readFileSync } from 'node:fs'
import { errorMessage } from '../../../model/errors.ts'
import { interfaceBytes } from '../usage.ts'

const LOOK_MS = 1000
const RAISE_MS = 5000
const NOT_RAISED = 'The fence around tasks cannot be renewed for now'
const NOT_COUNTED = 'The traffic of tasks cannot be counted for now'

interface WatchOptions {
  /** the interface of this machine that all these tasks are behind */
  readonly bridge: string
  /** renews their fence: a firewall may be reloaded, and a machine may move, while a task runs */
  readonly raise: () => Promise<void>
  readonly onTraffic: (bytes: number) => void
  readonly log: (message: string) => void
}

/**
 * Watches the network of tasks that may reach the internet. It looks from outside: what the kernel tells of a container
 * ends with that, and an app can hide it.
 */
export class EgressWatch {
  readonly #options: WatchOptions
  readonly #timer = setInterval(() => this.#look(), LOOK_MS).unref()
  /** what did not work the last time: each look tries again, and only the first failure is logged */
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
    // a bridge that was made again begins at zero
    this.#options.onTraffic(bytes < this.#bytes ? bytes : bytes - this.#bytes)
    this.#bytes = bytes
  }

  /** Undefined while this process can open no file. */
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
