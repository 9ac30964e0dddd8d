import type { Socket } from 'node:net'

/** What Node gives the bytes of a socket to. */
interface Reading {
  readonly _handle?: { onread: () => void } | null
}

/**
 * Has a connected socket reset, whoever destroys it. The system would keep megabytes for minutes where the other side
 * reads no more, and no limit counts them. Nothing is seen of it where both have ended, and all was sent.
 */
export function closeByReset(socket: Socket, isWanted = (): boolean => true): void {
  const [final, destroy] = [socket._final.bind(socket), socket._destroy.bind(socket)]
  let ending: Promise<void> | undefined
  socket._final = done => {
    ending = new Promise(resolve =>
      final(error => {
        ending = undefined
        resolve()
        done(error)
      })
    )
  }
  socket._destroy = (error, done) => {
    const close = (): void => {
      // as it counts as destroyed already, this only says how
      if (socket.bytesWritten > 0 && isWanted()) socket.resetAndDestroy()
      destroy(error, done)
    }
    // in the moment that this takes a reset fails, and leaves the socket open for good
    if (ending === undefined) return close()
    void ending.then(close)
    // Node would take bytes that come meanwhile for the number of an error, and throw where nothing can catch it
    const { _handle: handle } = socket as Reading
    if (handle) handle.onread = () => undefined
  }
}

/** The same for a socket without TLS that is still connecting. */
export const resetAtClose = <Dialled extends Socket>(socket: Dialled): Dialled =>
  socket.once('connect', () => closeByReset(socket))
