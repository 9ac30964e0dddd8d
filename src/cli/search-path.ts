import { delimiter, isAbsolute } from 'node:path'

/**
 * Removes relative PATH entries, such as the one a trailing colon implies. We probe for programs that most machines
 * lack (nvidia-smi), so an untrusted working directory could otherwise supply them.
 */
export function removeRelativePathEntries(): void {
  const named = (process.env['PATH'] ?? '').split(delimiter)
  const dirs = named.filter(isAbsolute)
  // An empty PATH also means the working directory.
  if (dirs.length === 0) delete process.env['PATH']
  else process.env['PATH'] = dirs.join(delimiter)
}
