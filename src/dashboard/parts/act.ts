import { notifications } from '@mantine/notifications'
import { requestApi, ApiRequestError } from '../connection.ts'
import { refresh } from '../data.ts'
import { sentence } from './states.tsx'

const CLOSE = { 'aria-label': 'Close' }

/**
 * Sends a request and shows a success or error notification.
 * @param done success message; empty for none
 * @returns the response, or undefined on failure
 */
export async function act<T = object>(
  method: string,
  path: string,
  done: string,
  body?: unknown
): Promise<T | undefined> {
  try {
    const response = await requestApi<T>(method, path, body)
    showDone(done)
    return response ?? ({} as T)
  } catch (error) {
    showError(error)
    return undefined
  }
}

export function showDone(message: string): void {
  if (message !== '') notifications.show({ message, closeButtonProps: CLOSE })
  void refresh('/v1/')
}

export function showError(error: unknown): void {
  const { message, remedy } = error instanceof ApiRequestError ? error : { message: String(error), remedy: undefined }
  notifications.show({
    color: 'red',
    title: sentence(message),
    message: remedy === undefined ? '' : sentence(remedy),
    autoClose: 9000,
    closeButtonProps: CLOSE
  })
}

/** Drops the second click of a double click. It would repeat an action, or undo it where Pause has become Resume. */
export function ignoreRepeatedClick(event: MouseEvent): void {
  const button = event.target instanceof Element ? event.target.closest('.mantine-Button-root, [role=menuitem]') : null
  if (event.detail <= 1 || button === null || button.hasAttribute('data-repeats')) return
  event.preventDefault()
  event.stopPropagation()
}
