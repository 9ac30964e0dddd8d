import { delimiter, isAbsolute } from 'node:path'

let wasSearched = false

/**
 * A PATH that ends with a colon names the current folder, which may be a stranger's. Its user may never notice that,
 * but commands and their nodes look for programs that most machines lack, such as nvidia-smi.
 */
export function searchNoCurrentFolder(): void {
  const named = (process.env['PATH'] ?? '').split(delimiter)
  const folders = named.filter(isAbsolute)
  wasSearched = folders.length < named.length
  // an empty one names it too
  if (folders.length === 0) delete process.env['PATH']
  else process.env['PATH'] = folders.join(delimiter)
}

/** Whether the shell that has called this command looks for programs in the current folder, or below it. */
export function shellSearchesHere(): boolean {
  return wasSearched
}
