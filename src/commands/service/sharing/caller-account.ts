// The caller's user, as other machines need to know it.
import { spawnSync } from 'node:child_process'
import { type BigIntStats, constants } from 'node:fs'
import { tryReadText } from '../../../util/try-read.ts'
import { hasAccess } from '../../shared/tree.ts'

const { R_OK, W_OK, X_OK } = constants
const GETENT_TIMEOUT_MS = 2000

let accountFiles: Readonly<Record<string, string>> | undefined

/** The bits of `access` that this process has on a file. */
export function rightsOn(path: string, stats: BigIntStats): number {
  const [mode, uid] = [Number(stats.mode), process.getuid?.()]
  if (uid === 0) return R_OK | W_OK | (stats.isDirectory() || (mode & 0o111) !== 0 ? X_OK : 0)
  if (Number(stats.uid) === uid) return (mode >> 6) & 0o7
  // Groups and ACLs matter only where the group's bits differ from those of others.
  if (((mode >> 3) & 0o7) === (mode & 0o7)) return mode & 0o7
  return [R_OK, W_OK, X_OK].reduce((rights, bit) => rights | (hasAccess(path, bit) ? bit : 0), 0)
}

/** By path: /etc/passwd and /etc/group with the caller's entry added, where only a directory service has that. */
export function completedAccountFiles(uid: number, gid: number): Readonly<Record<string, string>> {
  const complete = ([database, id]: [string, number]): [string, string][] => {
    const text = process.platform === 'linux' ? tryReadText(`/etc/${database}`) : undefined
    if (text === undefined || new RegExp(`^[^:]*:[^:]*:${id}:`, 'm').test(text)) return []
    const found = spawnSync('getent', [database, String(id)], { encoding: 'utf8', timeout: GETENT_TIMEOUT_MS })
    return found.status === 0 ? [[`/etc/${database}`, `${text.trimEnd()}\n${found.stdout}`]] : []
  }
  return (accountFiles ??= Object.fromEntries(Object.entries({ passwd: uid, group: gid }).flatMap(complete)))
}
