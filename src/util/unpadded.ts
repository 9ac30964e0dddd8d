import { subscribe } from 'node:diagnostics_channel'
import type { Socket } from 'node:net'
import type { buildConnector } from 'undici'

/** What a server may send beside content, at a time: for the head of an answer, and what has still to be parsed. */
const SPARE_BYTES = 256 * 1024
/** What it may send for a byte of content. One that is a chunk of its own takes six. */
const BYTES_FOR_ONE = 8

/** How many bytes each connection may have brought by now. */
const allowed = new WeakMap<Socket, number>()
const socketOf = new WeakMap<object, Socket>()

/**
 * Ends connections on which a server pads its answer. The library does not count blanks in a header, nor remarks on a
 * chunk, but keeps all that came with a byte that it needs: a head of 16 KiB could hold a gigabyte of memory.
 */
export function unpadded(dial: buildConnector.connector): buildConnector.connector {
  return (target, done) =>
    dial(target, (...result) => {
      if (result[0] === null) watch(result[1])
      done(...result)
    })
}

function watch(socket: Socket): void {
  allowed.set(socket, SPARE_BYTES)
  // "on" would have it read before the library listens
  socket.prependListener('readable', () => {
    if (socket.bytesRead - socket.readableLength > (allowed.get(socket) ?? 0))
      socket.destroy(new Error('its answer is padded with much that is no content'))
  })
}

// only here the library says on which connection an answer comes
subscribe('undici:client:sendHeaders', message => {
  const { request, socket } = message as { readonly request: object; readonly socket: Socket }
  if (!allowed.has(socket)) return
  socketOf.set(request, socket)
  allowed.set(socket, socket.bytesRead + SPARE_BYTES)
})

subscribe('undici:request:bodyChunkReceived', message => {
  const { request, chunk } = message as { readonly request: object; readonly chunk: Uint8Array }
  const socket = socketOf.get(request)
  if (socket === undefined) return
  const earned = (allowed.get(socket) ?? 0) + BYTES_FOR_ONE * chunk.length
  allowed.set(socket, Math.min(earned, socket.bytesRead + SPARE_BYTES))
})
