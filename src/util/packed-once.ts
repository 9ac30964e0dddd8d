import type { Dispatcher } from 'undici'

/**
 * Refuses answers that are compressed more than once, before `fetch` sees them. It would unpack each level, and go on
 * after it was stopped: a few kilobytes would keep the threads busy for years that the database needs too.
 * Also other ways than gzip: for a few kilobytes br would hold 16 MiB, deflate 64, and zstd 128.
 */
export const packedOnce: Dispatcher.DispatcherComposeInterceptor = dispatch => (options, handler) =>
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
