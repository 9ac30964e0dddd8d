import type { Logger } from '../util/logger.ts'

interface Closable {
  readonly close: () => Promise<void> | void
}

/** Closes a node's resources in reverse order of opening, continuing past failures. */
export class ResourceStack {
  readonly #log: Logger
  #parts: { readonly what: string; readonly close: () => Promise<void> }[] = []

  constructor(log: Logger) {
    this.#log = log
  }

  add<T extends Closable>(what: string, part: T): T {
    this.onClose(what, async () => await part.close())
    return part
  }

  onClose(what: string, close: () => Promise<void> | void): void {
    this.#parts.push({ what, close: async () => await close() })
  }

  async close(): Promise<void> {
    const parts = this.#parts.reverse()
    this.#parts = []
    for (const { what, close } of parts) {
      try {
        await close()
      } catch (err) {
        this.#log.error({ err, what }, 'could not be closed')
      }
    }
  }
}
