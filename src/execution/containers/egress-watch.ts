import { readFileSync } from 'node:fs'
import { errorMessage } from '../../model/errors.ts'
import type { ConnectionTable } from './connection-table.ts'
import { interfaceBytes } from './usage.ts'

const LOOK_MS = 1000
const NOT_TRIMMED = "Tasks cannot be held to their share of this machine's connections for now"
const NOT_COUNTED = 'The traffic of tasks cannot be counted for now'

interface WatchOptions {
  /** the interface of this machine that all these tasks are behind */
  readonly bridge: string
  readonly connections: Pick<ConnectionTable, 'trim'>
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
  #isTrimming = false

  constructor(options: WatchOptions) {
    this.#options = options
    this.#bytes = this.#readBytes() ?? 0
  }

  close(): void {
    clearInterval(this.#timer)
    this.#countTraffic()
  }

  #look(): void {
    this.#countTraffic()
    if (!this.#isTrimming) void this.#trim()
  }

  async #trim(): Promise<void> {
    this.#isTrimming = true
    try {
      await this.#options.connections.trim()
      this.#failing.delete(NOT_TRIMMED)
    } catch (error) {
      this.#fail(NOT_TRIMMED, error)
    }
    this.#isTrimming = false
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
