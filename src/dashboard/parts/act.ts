import { notifications } from '@mantine/notifications'
import { ask, Refusal } from '../connection.ts'
import { refresh } from '../data.ts'
import { sentence } from './states.tsx'

const CLOSE = { 'aria-label': 'Close' }

/**
 * Has the node do something, and says so, or why not.
 * @param done what to say; empty where the page shows it anyway
 * @returns its answer, or undefined when it refused
 */
export async function act<T = object>(
  method: string,
  path: string,
  done: string,
  body?: unknown
): Promise<T | undefined> {
  try {
    const answer = await ask<T>(method, path, body)
    showDone(done)
    return answer ?? ({} as T)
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
  const { message, remedy } = error instanceof Refusal ? error : { message: String(error), remedy: undefined }
  notifications.show({
    color: 'red',
    title: sentence(message),
    message: remedy === undefined ? '' : sentence(remedy),
    autoClose: 9000,
    closeButtonProps: CLOSE
  })
}
