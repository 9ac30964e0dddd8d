// Recognizes commands that went differently because they ran in a view, and says what to do.
import { constants, statfsSync, statSync } from 'node:fs'
import { dirname } from 'node:path'
import { isWithin, tryStat } from '../../fs/entries.ts'
import { type CommandFailure, type CommandJobSpec } from '../../model/command.ts'
import { isHidden } from '../../model/paths.ts'
import { hasAccess, lineage } from '../shared/tree.ts'
import type { ObservedFile } from './observer/file-accesses.ts'
import type { Observation } from './observer/observation.ts'
import type { OpenView, SlotContext } from './slot-view.ts'
import type { Exit } from './supervise.ts'
import type { View, ViewLayout } from './view.ts'

/** A write can fail with this much left, which the file system keeps for its metadata. */
const MIN_FREE_BYTES = 256 * 1024
const NO_SPACE = /No space left on device|ENOSPC/
const NO_QUOTA = /Disk quota exceeded|EDQUOT/
const NETWORK_ERROR =
  /Network is unreachable|Could not resolve|name resolution|Connection refused|(Couldn't|Failed to) connect|EAI_AGAIN/i
const OVERLAY_ERROR = /[Ii]nvalid cross-device link|[Vv]alue too large for defined data type|\b(EXDEV|EOVERFLOW)\b/
/** Except from ssh, which only misses the chance to note a server's further keys. */
const READ_ONLY_ERROR = /^(?!.*hostfile_replace_entries).*Read-only file system/im
const INTERRUPTED_ERROR = /Interrupted system call|\bEINTR\b/
const OWNERSHIP_ERROR = /\b(chgrp|chown|setfacl)\b.*Invalid argument/
/** Counters of /proc/net/snmp that grow when a connection or a name lookup fails. */
const FAILED_CONNECTIONS = new Set(['OutNoRoutes', 'AttemptFails', 'NoPorts'])
/** Reading them after every command would slow down quick ones. They keep their values, so a later command reports. */
const CHECK_INTERVAL_MS = 500

const countersReadAt = new WeakMap<View, number>()

/** When a slot of this worker last found the disk full. Its files are then removed, so others may not find it so. */
let lastFullAt = 0

/**
 * Fails a command whose files may be incomplete because the disk that stages them filled up. Its exit code does not
 * tell: a script goes on after a failed write.
 */
export function stagingFailure(
  { view, kind, dir }: OpenView,
  { cwd }: CommandJobSpec,
  { startedAt }: Exit,
  errors: string
): CommandFailure | undefined {
  if (kind === 'in-place') return undefined
  const isFull = freeBytes(dir) < MIN_FREE_BYTES
  if (isFull) lastFullAt = Date.now()
  const wasFull = lastFullAt >= startedAt
  const hasComplained = NO_SPACE.test(errors) || NO_QUOTA.test(errors)
  const isAtFault = hasComplained
    ? wasFull || isTighter(dir, cwd, errors)
    : wasFull && view.written().some(({ stats }) => stats.isFile())
  if (!isAtFault) return undefined
  return {
    code: 'DISK_FULL',
    message: `the disk of ${dirname(dirname(dir))} is full, where a command's files wait until it ends`,
    remedy: 'free space there, or use --in-place'
  }
}

/** Fails a command that has exited with 0, though the sandbox has refused what a shell would have allowed. */
export function ignoredRefusal(
  { kind }: OpenView,
  { caller }: ViewLayout,
  { refusedWrites, wasInterrupted }: Observation,
  { exitCode }: Exit,
  errors: string
): CommandFailure | undefined {
  if (exitCode !== 0) return undefined
  if (wasInterrupted && INTERRUPTED_ERROR.test(errors))
    return {
      code: 'SANDBOX_CRASHED',
      message: 'a signal made an observed call fail',
      remedy: 'set NIGHTSHIFT_OBSERVE=off'
    }
  if (kind !== 'overlay' && kind !== 'copy') return undefined
  if (OWNERSHIP_ERROR.test(errors))
    return { code: 'WRITE_REFUSED', message: 'it tried to change an owner, group or ACL', remedy: 'use --in-place' }
  const hasComplained = READ_ONLY_ERROR.test(errors)
  // Programs do without their histories and settings.
  const matters = (path: string): boolean => hasComplained || !isHidden(path.slice(1))
  // Only the caller's machine can tell whether a write would have been allowed.
  const isAllowed = (path: string): boolean =>
    caller !== undefined || hasAccess(tryStat(path) === undefined ? dirname(path) : path, constants.W_OK)
  const path = refusedWrites.find(refused => matters(refused) && isAllowed(refused))
  const isUnobserved = hasComplained && refusedWrites.length === 0
  if (path === undefined && !isUnobserved) return undefined
  const advice = `add --write ${path === undefined ? 'DIR' : dirname(path)}, or use --in-place`
  const message = `it tried to change ${path ?? 'a file'} outside the directories that it may write to`
  return { code: caller === undefined ? 'WRITE_REFUSED' : 'NEEDS_CALLER', message, remedy: advice, advice }
}

/** For a command that has cleaned up after a failed write: whether the real directory might have had room. */
function isTighter(staging: string, cwd: string, errors: string): boolean {
  const real = tryStat(cwd)
  if (real === undefined || real.dev === statSync(staging).dev) return false
  return NO_QUOTA.test(errors) || freeBytes(staging) < freeBytes(cwd)
}

function freeBytes(path: string): number {
  const { blocks, bavail, bfree, bsize } = statfsSync(path)
  // Some file systems report no size at all.
  return blocks === 0 ? Infinity : (process.getuid?.() === 0 ? bfree : bavail) * bsize
}

/**
 * Without root an overlay cannot copy up a file of another user or group, nor rename a directory without the observer.
 * It takes two of three signs to conclude that: the command has failed, printed the error, or written such a file.
 */
export function hasMetOverlayLimit(
  { exitCode }: Exit,
  errors: string,
  written: ReadonlyMap<string, ObservedFile>,
  { recorded, temporary, caller, snapshot }: ViewLayout
): boolean {
  const signs = Number(exitCode !== 0) + Number(OVERLAY_ERROR.test(errors))
  if (signs !== 1) return signs === 2
  const hasOwners = (caller ?? snapshot) === undefined && process.getuid?.() !== 0
  const isForeign = (path: string): boolean => {
    const stats = isWithin(dirname(path), [...recorded, ...temporary]) ? tryStat(path) : undefined
    return stats !== undefined && (stats.uid !== process.getuid?.() || stats.gid !== process.getgid?.())
  }
  return hasOwners && written.keys().some(path => lineage(path).some(isForeign))
}

/** Remedies for errors that the sandbox may have caused. */
export async function sandboxHints(
  { view, kind, isObserved }: OpenView,
  { layout: { network } }: SlotContext,
  { wantedNetwork, wasInterrupted, missedDirectories }: Observation,
  exitCode: number,
  errors: string
): Promise<string[]> {
  const hints: string[] = []
  if (wasInterrupted)
    hints.push(
      'a signal interrupted a call that map was observing, which fails with "Interrupted system call" in a program ' +
        'that does not repeat it; NIGHTSHIFT_OBSERVE=off prevents that'
    )
  const [missed] = missedDirectories
  if (missed !== undefined && exitCode !== 0)
    hints.push(`another command created ${missed} after this one had found it missing; create it before the job`)
  if (kind !== 'overlay' && kind !== 'copy') return hints
  if (READ_ONLY_ERROR.test(errors))
    hints.push(
      'commands can write only in the current directory and those they name: add --write DIR, or use --in-place'
    )
  if (OWNERSHIP_ERROR.test(errors)) hints.push('commands can change owners, groups and ACLs only with --in-place')
  if (network) return hints
  const isChecked = !isObserved && (exitCode !== 0 || Date.now() - (countersReadAt.get(view) ?? 0) >= CHECK_INTERVAL_MS)
  if (isChecked) countersReadAt.set(view, Date.now())
  const counters = isChecked ? await view.launcher.ask(['read', '/proc/self/net/snmp']) : ''
  if (wantedNetwork || NETWORK_ERROR.test(errors) || hasFailedConnections(counters))
    hints.push('commands have no network access with --no-network')
  return hints
}

/** @param snmp for each protocol, a line of names and a line of values */
function hasFailedConnections(snmp: string): boolean {
  const lines = snmp.split('\n').map(line => line.split(' '))
  return lines.some((names, row) =>
    names.some((name, column) => FAILED_CONNECTIONS.has(name) && Number(lines[row + 1]?.[column]) > 0)
  )
}
