import { Readable } from 'node:stream'
import { errorView } from '../model/errors.ts'

/** Minimum interval between progress lines. */
const PROGRESS_MS = 500

/** Yields `{ bytes, total }` during a download, then its result or `{ error }`. */
export function pullLines(
  pull: (onProgress: (bytes: number, total?: number) => void) => Promise<object>
): AsyncIterable<object> {
  const out = new Readable({ objectMode: true, read: () => undefined })
  let reportedAt = 0
  const onProgress = (bytes: number, total?: number): void => {
    if (Date.now() - reportedAt < PROGRESS_MS) return
    reportedAt = Date.now()
    out.push({ bytes, total })
  }
  void pull(onProgress)
    .catch((error: unknown) => ({ error: errorView(error) }))
    .then(last => out.push(last))
    .finally(() => out.push(null))
  return out
}
