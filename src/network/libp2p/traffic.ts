import type { Metrics, MultiaddrConnection } from '@libp2p/interface'

/** Bytes through the sockets of a node, in and out, since it started. */
export class Traffic {
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  /**
   * Counts raw socket bytes, as an ISP does. libp2p's only hook for that is `Metrics`; other metrics are discarded.
   */
  metrics(): Metrics {
    const noop = (): undefined => undefined
    const dropped = { update: noop, increment: noop, decrement: noop, reset: noop, observe: noop, timer: () => noop }
    const kinds = ['Metric', 'Counter', 'Histogram', 'Summary'].flatMap(kind => [kind, `${kind}Group`])
    return {
      trackMultiaddrConnection: (connection: MultiaddrConnection) => this.#track(connection),
      trackProtocolStream: noop,
      createTrace: noop,
      traceFunction: (_name: string, fn: never) => fn,
      ...Object.fromEntries(kinds.map(kind => [`register${kind}`, () => dropped]))
    } as unknown as Metrics
  }

  /** Wraps `dispatchEvent`, since a message listener would consume data meant for the connection's reader. */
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
