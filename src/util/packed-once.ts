import type { Dispatcher } from 'undici'

/**
 * Refuses answers that are compressed more than once, before `fetch` sees them. It would unpack each level, and go on
 * after it was stopped: a few kilobytes would keep the threads busy for years that the database needs too.
 */
export const packedOnce: Dispatcher.DispatcherComposeInterceptor = dispatch => (options, handler) =>
  dispatch(options, {
    onRequestStart: (...args) => handler.onRequestStart?.(...args),
    onResponseStart: (controller, status, headers, text) => {
      const levels = String(headers['content-encoding'] ?? '').match(/gzip|deflate|br|zstd/gi)?.length ?? 0
      if (levels > 1) controller.abort(new Error('its answer is compressed more than once'))
      else handler.onResponseStart?.(controller, status, headers, text)
    },
    onResponseData: (...args) => handler.onResponseData?.(...args),
    onResponseEnd: (...args) => handler.onResponseEnd?.(...args),
    onResponseError: (...args) => handler.onResponseError?.(...args)
  })
