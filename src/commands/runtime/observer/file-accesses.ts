// Interprets the observer's report. It has a letter for each kind of call on a file, in the order of first occurrence:
//
//   r  opened for reading              t  truncated, removed, or replaced by a rename
//   w  opened for writing              m  renamed
//   u  opened for both                 d  a directory that was to be renamed, and is still there
//   a  opened for appending            l  locked
//   +  the same, and for reading       g  the call before it was made under a lock
import { accessStamp, type FileAccess } from '../../../model/command.ts'

export interface ObservedFile extends FileAccess {
  /** its size when it was first opened for appending */
  readonly baseSize: number
  readonly hasFailedRename: boolean
}

/** @param pathPrefix is removed from each path */
export function parseAccesses(report: string, pathPrefix: string, tracesReads: boolean): Map<string, ObservedFile> {
  const fields = report.split('\0')
  const files = new Map<string, ObservedFile>()
  for (let i = 0; i + 1 < fields.length; i += 2) {
    const [calls = '', ...numbers] = (fields[i + 1] ?? '').split(' ')
    const [isCached = 0, hasForgotten = 0, size = -1, mtimeMs = 0, baseSize = -1, isInherited = 0] = numbers.map(Number)
    const wasEmpty = size <= 0
    const wasChecked = isCached + hasForgotten > 0 || calls.includes('+')
    // `[ -e log ] || : >log` only makes sure that there is a file to append to.
    const onlyCreates = wasEmpty && baseSize === 0 && (wasChecked || calls.startsWith('w'))
    const use = useOf(onlyCreates ? calls.replace(/^[tw]g?/, '') : calls, wasEmpty)
    const mayHaveReadBefore = !tracesReads && !wasEmpty && isCached + hasForgotten > 0
    files.set((fields[i] ?? '').slice(pathPrefix.length), {
      use: mayHaveReadBefore && use !== 'read' ? 'unknown' : use,
      seen: mayHaveReadBefore ? undefined : accessStamp(size < 0 ? undefined : { size, mtimeMs }),
      emptiness: wasEmpty ? (wasChecked ? 'checked' : 'unchecked') : undefined,
      isRedirection: isInherited > 0 || undefined,
      wasGuarded: calls.includes('g') || undefined,
      baseSize,
      hasFailedRename: calls.includes('d')
    })
  }
  return files
}

function useOf(calls: string, wasEmpty: boolean): FileAccess['use'] {
  // Reading an empty file leaves no trace, so one that was readable under a lock counts as read.
  if (wasEmpty && /^[a+]*\+a?l/.test(calls)) return 'read'
  if (/^[a+l]+$/.test(calls)) return 'appended'
  return /^[a+lw]*t/.test(calls) || (wasEmpty && calls.startsWith('w')) ? 'overwritten' : 'read'
}
