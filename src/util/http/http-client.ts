import { subscribe } from 'node:diagnostics_channel'
import type { ClientRequest, IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { constants, createGunzip } from 'node:zlib'
import { Agent, type buildConnector, type Dispatcher } from 'undici'

/** Whether the content of an answer with this status is read. */
type IsRead = (status: number) => boolean

interface ClientOptions extends Omit<Agent.Options, 'connect'> {
  readonly connect: buildConnector.connector
  readonly isRead?: IsRead
}

/** What `fetch` asks servers of others by: no answer holds more memory, time or connections than its content needs. */
export function boundedDispatcher({ connect, isRead = hasContent, ...options }: ClientOptions): Dispatcher {
  return new Agent({ ...options, connect: unpadded(connect) }).compose(packedOnce, headsOnly(isRead), unpacked)
}

function hasContent(status: number): boolean {
  return status < 300 && status !== 204 && status !== 205
}

/** What a server may send beside content, at a time: for the head of an answer, and what has still to be parsed. */
const SPARE_BYTES = 256 * 1024
/** What it may send for a byte of content. One that is a chunk of its own takes six. */
const BYTES_FOR_ONE = 8
const PADDED = 'its answer is padded with much that is no content'

/** How many bytes each connection may have brought by now. */
const allowed = new WeakMap<Socket, number>()
const socketOf = new WeakMap<object, Socket>()

/**
 * Ends connections on which a server pads its answer. The library does not count blanks in a header, nor remarks on a
 * chunk, but keeps all that came with a byte that it needs: a head of 16 KiB could hold a gigabyte of memory.
 */
function unpadded(dial: buildConnector.connector): buildConnector.connector {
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
    if (socket.bytesRead - socket.readableLength > (allowed.get(socket) ?? 0)) socket.destroy(new Error(PADDED))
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

/** The same for a request by Node's own client, which the libraries for buckets use. */
export function refusePadding(request: ClientRequest): void {
  let spare = SPARE_BYTES
  let reader: ClientRequest | IncomingMessage = request
  request.prependOnceListener('response', (answer: IncomingMessage) => {
    reader = answer
    // a listener would have it flow before the library reads
    const push = answer.push.bind(answer)
    answer.push = (content: Buffer | null) => {
      spare += BYTES_FOR_ONE * (content?.length ?? 0)
      return push(content)
    }
  })
  // called when Node has parsed the piece
  const count = ({ length }: Buffer): void => {
    spare = Math.min(spare - length, SPARE_BYTES)
    if (spare < 0) reader.destroy(new Error(PADDED))
  }
  request.once('socket', socket => {
    socket.on('data', count)
    request.once('close', () => socket.off('data', count))
  })
}

/**
 * Refuses answers that are compressed more than once, before `fetch` sees them. It would unpack each level, and go on
 * after it was stopped: a few kilobytes would keep the threads busy for years that the database needs too.
 * Also other ways than gzip: for a few kilobytes br would hold 16 MiB, deflate 64, and zstd 128.
 */
const packedOnce: Dispatcher.DispatcherComposeInterceptor = dispatch => (options, handler) =>
  dispatch(askingForGzip(options), {
    onRequestStart: (...args) => handler.onRequestStart?.(...args),
    onResponseStart: (controller, status, headers, text) => {
      const [way = 'gzip', ...more] = String(headers['content-encoding'] ?? '').match(/gzip|deflate|br|zstd/gi) ?? []
      if (more.length > 0) controller.abort(new Error('its answer is compressed more than once'))
      else if (way.toLowerCase() !== 'gzip')
        controller.abort(new Error(`its answer is compressed with ${way}, which was not asked for`))
      else handler.onResponseStart?.(controller, status, headers, text)
    },
    onResponseData: (...args) => handler.onResponseData?.(...args),
    onResponseEnd: (...args) => handler.onResponseEnd?.(...args),
    onResponseError: (...args) => handler.onResponseError?.(...args)
  })

/** `fetch` would ask for the others too. It gives its headers as an object. */
function askingForGzip(options: Dispatcher.DispatchOptions): Dispatcher.DispatchOptions {
  const headers = (options.headers ?? {}) as Record<string, string>
  if (headers['accept-encoding']?.includes('gzip') !== true) return options
  return { ...options, headers: { ...headers, 'accept-encoding': 'gzip' } }
}

/**
 * Ends an answer with its head where its content is not read: a refusal, or a redirect. `fetch` goes on without such
 * content, and its connection would stay open for good. After 421 not even a signal would end the one of its next try.
 */
const headsOnly =
  (isRead: IsRead): Dispatcher.DispatcherComposeInterceptor =>
  dispatch =>
  (options, handler) => {
    let rest: Dispatcher.DispatchHandler = handler
    return dispatch(options, {
      onRequestStart: (...args) => handler.onRequestStart?.(...args),
      onResponseStart: (controller, status, ...more) => {
        // the answer is yet to come: `fetch` would pause the connection, which has no time limit then
        if (status < 200) return
        handler.onResponseStart?.(controller, status, ...more)
        if (isRead(status) || controller.aborted) return
        rest = {}
        handler.onResponseEnd?.(controller, {})
        // where all has come with the head, this does nothing and the connection is used again
        queueMicrotask(() => controller.abort(new Error('this answer is not read')))
      },
      onResponseData: (...args) => rest.onResponseData?.(...args),
      onResponseEnd: (...args) => rest.onResponseEnd?.(...args),
      onResponseError: (...args) => rest.onResponseError?.(...args)
    })
  }

/** Unpacks gzip in place of `fetch`, which would read blocks without content for as long as they come. */
const unpacked: Dispatcher.DispatcherComposeInterceptor = dispatch => (options, handler) => {
  let rest = handler
  return dispatch(options, {
    onRequestStart: (...args) => handler.onRequestStart?.(...args),
    onResponseStart: (controller, status, headers, text) => {
      if (/gzip/i.test(String(headers['content-encoding']))) rest = gunzipFor(handler, controller)
      rest.onResponseStart?.(controller, status, headers, text)
    },
    onResponseData: (...args) => rest.onResponseData?.(...args),
    onResponseEnd: (...args) => rest.onResponseEnd?.(...args),
    onResponseError: (...args) => rest.onResponseError?.(...args)
  })
}

function gunzipFor(
  handler: Dispatcher.DispatchHandler,
  source: Dispatcher.DispatchController
): Dispatcher.DispatchHandler {
  // as browsers do, it takes an answer without its last block
  const gunzip = createGunzip({ finishFlush: constants.Z_SYNC_FLUSH })
  // a reader that takes its time keeps the unpacking waiting, and that the connection
  const flow = { pause: () => gunzip.pause(), resume: () => gunzip.resume() } as unknown as typeof source
  let spare = SPARE_BYTES
  gunzip
    .on('data', (content: Buffer) => {
      spare = Math.min(spare + BYTES_FOR_ONE * content.length, SPARE_BYTES)
      handler.onResponseData?.(flow, content)
    })
    .on('drain', () => source.resume())
    .on('end', () => {
      handler.onResponseEnd?.(flow, {})
      // something else may follow it, without end
      gunzip.destroy()
    })
    .on('error', error => handler.onResponseError?.(flow, error))
    // where all has come, this does nothing
    .on('close', () => source.abort(new Error('this answer is read no further')))
  return {
    // `fetch` does not know this way, and its caller still sees that length and ranges are not of the content
    onResponseStart: (_, status, headers, text) =>
      handler.onResponseStart?.(flow, status, { ...headers, 'content-encoding': 'unpacked' }, text),
    onResponseData: (_, piece) => {
      const hasRoom = gunzip.write(piece, () => {
        spare -= piece.length
        if (spare < 0) gunzip.destroy(new Error(PADDED))
      })
      if (!hasRoom) source.pause()
    },
    onResponseEnd: () => gunzip.end(),
    onResponseError: (_, error) => gunzip.destroy(error)
  }
}
