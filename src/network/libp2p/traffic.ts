import type { Metrics, MultiaddrConnection } from '@libp2p/interface'

/** Bytes through the sockets of a node, in and out, since it started. */
export class Traffic {
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  /**
   * Counts at the sockets, below encryption, as an internet provider does. libp2p offers only its metrics for that; the
   * others are dropped.
   */
  metrics(): Metrics {
    const nothing = (): undefined => undefined
    const dropped = {
      update: nothing,
      increment: nothing,
      decrement: nothing,
      reset: nothing,
      observe: nothing,
      timer: () => nothing
    }
    const kinds = ['Metric', 'Counter', 'Histogram', 'Summary'].flatMap(kind => [kind, `${kind}Group`])
    return {
      trackMultiaddrConnection: (connection: MultiaddrConnection) => this.#track(connection),
      trackProtocolStream: nothing,
      createTrace: nothing,
      traceFunction: (_name: string, fn: never) => fn,
      ...Object.fromEntries(kinds.map(kind => [`register${kind}`, () => dropped]))
    } as unknown as Metrics
  }

  /** A listener for messages would take them from the reader of the connection, so this counts what is dispatched. */
  #track(connection: MultiaddrConnection): void {
    const dispatch = connection.dispatchEvent.bind(connection)
    connection.dispatchEvent = (event: Event) => {
      if (event.type === 'message') this.#bytes += (event as Event & { data: { byteLength: number } }).data.byteLength
      return dispatch(event)
    }
    const send = connection.send.bind(connection)
    connection.send = data => {
      this.#bytes += data.byteLength
      return send(data)
    }
  }
}
