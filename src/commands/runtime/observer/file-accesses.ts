// Interprets the observer's report on the files that a command has written.
import { accessStamp, type FileAccess } from '../../../model/command.ts'

/** `update` is an open for reading and writing. `replace` truncates a file, removes it, or renames another over it. */
export type FileCall = 'read' | 'write' | 'update' | 'append' | 'append-read' | 'replace' | 'move' | 'lock'

export interface ObservedFile extends FileAccess {
  /** its size when it was first opened for appending */
  readonly baseSize: number
  /** the command has removed the file that had this name, or renamed another over it */
  readonly wasUnlinked?: boolean | undefined
}

interface ReportContext {
  /** is removed from each path */
  readonly pathPrefix: string
  readonly tracesReads: boolean
  /** the run cannot be repeated to find out more */
  readonly isPinned: boolean
  /** it has taken over a lock or name, and has been shown the changes of the last holder */
  readonly hasCaughtUp: boolean
  /** temporary and cache directories */
  readonly isScratch: (path: string) => boolean
}

export interface FileHistory {
  /** each kind once, in the order of first occurrence */
  readonly calls: readonly FileCall[]
  /** the file was missing or empty before the first call */
  readonly wasEmpty: boolean
  /** the command may have looked the name up before the first call */
  readonly wasLookedUp: boolean
  readonly baseSize: number
  readonly tracesReads: boolean
}

const APPENDING: ReadonlySet<FileCall> = new Set(['append', 'append-read', 'lock'])

export function parseAccesses(report: string, context: ReportContext): Map<string, ObservedFile> {
  const { pathPrefix, tracesReads, isPinned, hasCaughtUp, isScratch } = context
  const fields = report.split('\0')
  const files = new Map<string, ObservedFile>()
  for (let i = 0; i + 1 < fields.length; i += 2) {
    const [names = '', ...numbers] = (fields[i + 1] ?? '').split(' ')
    const [isGuarded, isExclusive, isUnlinked, ...state] = numbers.map(Number)
    const [isCached, size = -1, mtimeMs = 0, baseSize = -1, isInherited] = state
    const path = (fields[i] ?? '').slice(pathPrefix.length)
    const calls = names.split(',') as FileCall[]
    const [wasEmpty, wasLookedUp] = [size <= 0, isCached === 1]
    // Commands that run at once do not wait for each other's appends in a shell either.
    const mayIgnoreReads = isPinned && calls.every(call => APPENDING.has(call))
    const use = useOf({ calls, wasEmpty, wasLookedUp, baseSize, tracesReads: tracesReads || mayIgnoreReads })
    // What a lock protects is read under it too, and so after the view has caught up.
    const mayHaveReadOlder = !tracesReads && !wasEmpty && wasLookedUp && isGuarded !== 1 && !hasCaughtUp
    files.set(path, {
      use,
      isExclusive: isExclusive === 1 || undefined,
      wasUnlinked: isUnlinked === 1 || undefined,
      isCacheEntry: (isUnlinked === 1 && size < 0 && isScratch(path)) || undefined,
      seen: mayHaveReadOlder ? undefined : accessStamp(size < 0 ? undefined : { size, mtimeMs }),
      emptiness: wasEmpty ? (wasLookedUp || calls.includes('append-read') ? 'checked' : 'unchecked') : undefined,
      isRedirection: isInherited === 1 || undefined,
      wasGuarded: isGuarded === 1 || undefined,
      baseSize
    })
  }
  return files
}

export function useOf({ calls: all, wasEmpty, wasLookedUp, baseSize, tracesReads }: FileHistory): FileAccess['use'] {
  // `[ -e log ] || : >log` only makes sure that there is a file to append to.
  const mayCreate = all[0] === 'write' || (all[0] === 'replace' && (wasLookedUp || all.includes('append-read')))
  const calls = wasEmpty && baseSize === 0 && mayCreate ? all.slice(1) : all
  const others = calls.filter(call => !APPENDING.has(call))
  // Reading an empty file leaves no trace, so one that was readable under a lock counts as read.
  const beforeLock = calls.slice(0, Math.max(0, calls.indexOf('lock')))
  if (wasEmpty && beforeLock.includes('append-read') && beforeLock.every(call => APPENDING.has(call))) return 'read'
  const isReplaced = others.find(call => call !== 'write') === 'replace' || (wasEmpty && calls[0] === 'write')
  if (others.length > 0 && !isReplaced) return 'read'
  if (!tracesReads && !wasEmpty && wasLookedUp) return 'unknown'
  return isReplaced ? 'overwritten' : 'appended'
}
