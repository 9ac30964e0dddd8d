import { readFileSync } from 'node:fs'
import type { ConnectionTable } from './connection-table.ts'
import { interfaceBytes } from './usage.ts'

const LOOK_MS = 1000

interface WatchOptions {
  /** the interface of this machine that all these tasks are behind */
  readonly bridge: string
  readonly connections: ConnectionTable
  readonly onTraffic: (bytes: number) => void
}

/**
 * Watches the network of tasks that may reach the internet. It looks from outside: what the kernel tells of a container
 * ends with that, and an app can hide it.
 */
export class EgressWatch {
  readonly #options: WatchOptions
  readonly #timer = setInterval(() => this.#look(), LOOK_MS).unref()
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
    if (this.#isTrimming) return
    this.#isTrimming = true
    void this.#options.connections
      .trim()
      // the next look tries again
      .catch(() => undefined)
      .then(() => (this.#isTrimming = false))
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
      return interfaceBytes(readFileSync('/proc/net/dev', 'utf8'), this.#options.bridge)
    } catch {
      return undefined
    }
  }
}
