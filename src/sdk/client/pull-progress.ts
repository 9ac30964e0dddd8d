import { type ErrorCode, NightshiftError } from '../../model/errors.ts'
import type { Frontend } from '../frontend.ts'
import type { ApiClient } from './api-client.ts'

type PullLine<Key extends string, T> = Partial<Record<Key, T>> & {
  readonly bytes?: number
  readonly total?: number
  readonly error?: { readonly code: ErrorCode; readonly message: string; readonly remedy?: string }
}

interface PullCall<Key extends string> {
  readonly path: string
  readonly body: object
  /** for the progress line */
  readonly what: string
  /** of the result, in the last line */
  readonly key: Key
}

/** Has the coordinator download something, and reports how far it is. */
export async function followPull<Key extends string, T>(
  frontend: Frontend,
  client: ApiClient,
  { path, body, what, key }: PullCall<Key>,
  signal?: AbortSignal
): Promise<T> {
  return await frontend.transfer(what, undefined, async counter => {
    for await (const line of client.postLines<PullLine<Key, T>>(path, body, signal)) {
      const { error, bytes = 0, total } = line
      if (error !== undefined) throw new NightshiftError(error.code, error.message, { remedy: error.remedy })
      const result: T | undefined = line[key]
      if (result !== undefined) return result
      counter.set(bytes, total)
    }
    throw new NightshiftError('NS_E_NO_COORDINATOR', `the coordinator stopped before the ${key} was complete`, {
      remedy: 'try again: the parts that arrived are kept'
    })
  })
}
