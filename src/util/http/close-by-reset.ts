import type { Socket } from 'node:net'

/** Node's internal socket read callback. */
interface Reading {
  readonly _handle?: { onread: () => void } | null
}

/**
 * Makes a connected socket close with RST when destroyed. If the peer has stopped reading, the kernel would otherwise
 * hold megabytes of unaccounted send buffer for minutes. Has no visible effect after a clean shutdown.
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
      // The socket is already marked destroyed, so this only selects RST.
      if (socket.bytesWritten > 0 && isWanted()) socket.resetAndDestroy()
      destroy(error, done)
    }
    // A reset during shutdown fails and leaks the socket.
    if (ending === undefined) return close()
    void ending.then(close)
    // Node would misread the size of data arriving meanwhile as an errno, and throw an uncatchable error.
    const { _handle: handle } = socket as Reading
    if (handle) handle.onread = () => undefined
  }
}

/** `closeByReset` for a plain TCP socket that is still connecting. */
export const resetAtClose = <Dialled extends Socket>(socket: Dialled): Dialled =>
  socket.once('connect', () => closeByReset(socket))
