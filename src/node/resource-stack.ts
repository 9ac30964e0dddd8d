import type { Logger } from '../util/logger.ts'

type Closable = { readonly close: () => Promise<void> | void }

/** Closes a node's resources in reverse order of opening, continuing past failures. */
export class ResourceStack {
  readonly #log: Logger
  readonly #parts: (Closable & { readonly what: string })[] = []

  constructor(log: Logger) {
    this.#log = log
  }

  add<T extends Closable>(what: string, part: T): T {
    this.onClose(what, async () => await part.close())
    return part
  }

  onClose(what: string, close: () => Promise<void> | void): void {
    this.#parts.push({ what, close })
  }

  /** Calls `tick` at an interval until the stack closes. */
  every(what: string, intervalMs: number, tick: () => void): void {
    const timer = setInterval(tick, intervalMs)
    this.onClose(what, () => clearInterval(timer))
  }

  async close(): Promise<void> {
    for (const { what, close } of this.#parts.splice(0).reverse()) {
      try {
        await close()
      } catch (err) {
        this.#log.error({ err, what }, 'could not be closed')
      }
    }
  }
}

/** What every component of a starting node gets. */
export interface NodeStart<Options> {
  readonly options: Options
  readonly opened: ResourceStack
  /** aborted when the node begins to close */
  readonly closing: AbortController
  /** resolves with the first error passed to `fail` */
  readonly failed: Promise<Error>
  readonly fail: (error: Error) => void
}

/** Builds a node. If that fails, the components that were already open are closed. */
export async function buildNode<Options extends { readonly log: Logger }, Node>(
  options: Options,
  build: (start: NodeStart<Options>) => Promise<Node>
): Promise<Node> {
  const opened = new ResourceStack(options.log)
  const { promise: failed, resolve: fail } = Promise.withResolvers<Error>()
  try {
    return await build({ options, opened, closing: new AbortController(), failed, fail })
  } catch (error) {
    await opened.close()
    throw error
  }
}
