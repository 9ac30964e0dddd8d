import { subscribe } from 'node:diagnostics_channel'
import type { ClientRequest, IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { constants, createGunzip } from 'node:zlib'
import { Agent, type buildConnector, type Dispatcher } from 'undici'

/** Whether the body of a response with this status is read. */
type IsRead = (status: number) => boolean

interface ClientOptions extends Omit<Agent.Options, 'connect'> {
  readonly connect: buildConnector.connector
  readonly isRead?: IsRead
}

/**
 * A `fetch` dispatcher for untrusted servers. A response's memory, time and connections are bounded by its content.
 */
export function boundedDispatcher({ connect, isRead = hasContent, ...options }: ClientOptions): Dispatcher {
  return new Agent({ ...options, allowH2: false, connect: limitPadding(connect) }).compose(
    singleGzipOnly,
    discardUnreadBodies(isRead),
    inflateGzip
  )
}

function hasContent(status: number): boolean {
  return status < 300 && status !== 204 && status !== 205
}

/** Allowance for non-content bytes: headers and unparsed input. */
const MAX_OVERHEAD_BYTES = 256 * 1024
/** Wire bytes allowed per content byte. A one-byte HTTP chunk takes six. */
const MAX_WIRE_RATIO = 8
const PADDED = 'the response is padded excessively'

/** The current limit on `bytesRead` for each socket. */
const allowed = new WeakMap<Socket, number>()
const socketOf = new WeakMap<object, Socket>()

/**
 * Closes connections with padded responses. undici does not count header whitespace or chunk extensions but retains
 * their buffers, so 16 KiB of headers could pin a gigabyte.
 */
function limitPadding(dial: buildConnector.connector): buildConnector.connector {
  return (target, done) =>
    dial(target, (...result) => {
      if (result[0] === null) watch(result[1])
      done(...result)
    })
}

function watch(socket: Socket): void {
  allowed.set(socket, MAX_OVERHEAD_BYTES)
  // `on` would start reading before undici listens.
  socket.prependListener('readable', () => {
    if (socket.bytesRead - socket.readableLength > (allowed.get(socket) ?? 0)) socket.destroy(new Error(PADDED))
  })
}

// The only place where undici exposes a request's socket.
subscribe('undici:client:sendHeaders', message => {
  const { request, socket } = message as { readonly request: object; readonly socket: Socket }
  if (!allowed.has(socket)) return
  socketOf.set(request, socket)
  allowed.set(socket, socket.bytesRead + MAX_OVERHEAD_BYTES)
})

subscribe('undici:request:bodyChunkReceived', message => {
  const { request, chunk } = message as { readonly request: object; readonly chunk: Uint8Array }
  const socket = socketOf.get(request)
  if (socket === undefined) return
  const earned = (allowed.get(socket) ?? 0) + MAX_WIRE_RATIO * chunk.length
  allowed.set(socket, Math.min(earned, socket.bytesRead + MAX_OVERHEAD_BYTES))
})

/** The padding limit for Node's HTTP client, which the object storage SDKs use. */
export function refusePadding(request: ClientRequest): void {
  let spare = MAX_OVERHEAD_BYTES
  let reader: ClientRequest | IncomingMessage = request
  request.prependOnceListener('response', (response: IncomingMessage) => {
    reader = response
    // A data listener would start the flow before the SDK reads.
    const push = response.push.bind(response)
    response.push = (content: Buffer | null) => {
      spare += MAX_WIRE_RATIO * (content?.length ?? 0)
      return push(content)
    }
  })
  // Runs after Node has parsed the data.
  const count = ({ length }: Buffer): void => {
    spare = Math.min(spare - length, MAX_OVERHEAD_BYTES)
    if (spare < 0) reader.destroy(new Error(PADDED))
  }
  request.once('socket', socket => {
    socket.on('data', count)
    request.once('close', () => socket.off('data', count))
  })
}

/**
 * Allows only a single layer of gzip, to stop decompression bombs. `fetch` inflates every layer and continues after an
 * abort, so a few kilobytes could occupy the thread pool, which the database shares, for years. Other encodings pin
 * too much memory: br 16 MiB, deflate 64, zstd 128.
 */
const singleGzipOnly: Dispatcher.DispatcherComposeInterceptor = dispatch => (options, handler) =>
  dispatch(acceptGzipOnly(options), {
    onRequestStart: (...args) => handler.onRequestStart?.(...args),
    onResponseStart: (controller, status, headers, text) => {
      const [encoding = 'gzip', ...more] =
        String(headers['content-encoding'] ?? '').match(/gzip|deflate|br|zstd/gi) ?? []
      if (more.length > 0) controller.abort(new Error('the response is compressed more than once'))
      else if (encoding.toLowerCase() !== 'gzip')
        controller.abort(new Error(`the response is compressed with ${encoding}, which was not requested`))
      else handler.onResponseStart?.(controller, status, headers, text)
    },
    onResponseData: (...args) => handler.onResponseData?.(...args),
    onResponseEnd: (...args) => handler.onResponseEnd?.(...args),
    onResponseError: (...args) => handler.onResponseError?.(...args)
  })

/** Restricts Accept-Encoding to gzip. `fetch` passes its headers as an object. */
function acceptGzipOnly(options: Dispatcher.DispatchOptions): Dispatcher.DispatchOptions {
  const headers = (options.headers ?? {}) as Record<string, string>
  if (headers['accept-encoding']?.includes('gzip') !== true) return options
  return { ...options, headers: { ...headers, 'accept-encoding': 'gzip' } }
}

/**
 * Ends a response after its headers if the body will not be read, as for errors and redirects. `fetch` would leak the
 * connection, and after a 421 not even an abort closes that of the retry.
 */
const discardUnreadBodies =
  (isRead: IsRead): Dispatcher.DispatcherComposeInterceptor =>
  dispatch =>
  (options, handler) => {
    let rest: Dispatcher.DispatchHandler = handler
    return dispatch(options, {
      onRequestStart: (...args) => handler.onRequestStart?.(...args),
      onResponseStart: (controller, status, ...more) => {
        // Drop 1xx responses: `fetch` would pause the connection, which disables its timeout.
        if (status < 200) return
        handler.onResponseStart?.(controller, status, ...more)
        if (isRead(status) || controller.aborted) return
        rest = {}
        handler.onResponseEnd?.(controller, {})
        // A no-op if the body came with the headers, so the connection is reused.
        queueMicrotask(() => controller.abort(new Error('response body discarded')))
      },
      onResponseData: (...args) => rest.onResponseData?.(...args),
      onResponseEnd: (...args) => rest.onResponseEnd?.(...args),
      onResponseError: (...args) => rest.onResponseError?.(...args)
    })
  }

/** Inflates gzip here, because `fetch` would read empty blocks indefinitely. */
const inflateGzip: Dispatcher.DispatcherComposeInterceptor = dispatch => (options, handler) => {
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
  // Tolerate a missing final block, as browsers do.
  const gunzip = createGunzip({ finishFlush: constants.Z_SYNC_FLUSH })
  // Propagate backpressure from the reader through gunzip to the connection.
  const flow = { pause: () => gunzip.pause(), resume: () => gunzip.resume() } as unknown as typeof source
  let spare = MAX_OVERHEAD_BYTES
  gunzip
    .on('data', (content: Buffer) => {
      spare = Math.min(spare + MAX_WIRE_RATIO * content.length, MAX_OVERHEAD_BYTES)
      handler.onResponseData?.(flow, content)
    })
    .on('drain', () => source.resume())
    .on('end', () => {
      handler.onResponseEnd?.(flow, {})
      // Unlimited trailing data may follow.
      gunzip.destroy()
    })
    .on('error', error => handler.onResponseError?.(flow, error))
    // A no-op if the response is complete.
    .on('close', () => source.abort(new Error('response body closed')))
  return {
    // `fetch` ignores this encoding, while callers still see that length and ranges refer to compressed bytes.
    onResponseStart: (_, status, headers, text) =>
      handler.onResponseStart?.(flow, status, { ...headers, 'content-encoding': 'unpacked' }, text),
    onResponseData: (_, piece) => {
      const canWrite = gunzip.write(piece, () => {
        spare -= piece.length
        if (spare < 0) gunzip.destroy(new Error(PADDED))
      })
      if (!canWrite) source.pause()
    },
    onResponseEnd: () => gunzip.end(),
    onResponseError: (_, error) => gunzip.destroy(error)
  }
}
