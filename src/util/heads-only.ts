import type { Dispatcher } from 'undici'

/** Whether the content of an answer with this status is read. */
const isRead = (status: number): boolean => status < 300 && status !== 204 && status !== 205

/**
 * Ends an answer with its head where its content is not read: a refusal, or a redirect. `fetch` goes on without such
 * content, and its connection would stay open for good. After 421 not even a signal would end the one of its next try.
 */
export const headsOnly: Dispatcher.DispatcherComposeInterceptor = dispatch => (options, handler) => {
  let rest: Dispatcher.DispatchHandler = handler
  return dispatch(options, {
    onRequestStart: (...args) => handler.onRequestStart?.(...args),
    onResponseStart: (controller, status, ...more) => {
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
