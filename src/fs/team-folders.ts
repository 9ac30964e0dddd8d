import type { Stats } from 'node:fs'
import { lstat, readFile } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { ALL_WRITE, GROUP_WRITES, hasAccessList, isOwnGroup, STICKY, wayAlong } from './other-users.ts'

const [GROUP_ENTERS, ALL_ENTER] = [0o10, 0o1]
/** What a service in a user namespace sees for all other users and groups, root too. */
const UNMAPPED = 65534

/**
 * The folders on the way to a place, as far as it is there, in which a group or all users may rename anything; and the
 * file at its end, if they may write to it.
 */
export async function teamFoldersAlong(place: string): Promise<readonly string[]> {
  if (process.platform === 'win32') return []
  const { passed, end } = await wayAlong(resolve(place), { mayBeCut: true })
  const way = new Set([...passed.map(({ theirs }) => theirs), end])
  const found: string[] = []
  for (const at of way) {
    way.add(dirname(at))
    // a node removes its files when it stops
    const info = await lstat(at).catch(() => undefined)
    if (info === undefined || !(info.isDirectory() ? (info.mode & STICKY) === 0 : info.isFile())) continue
    if ((await othersMay(at, info, GROUP_WRITES, ALL_WRITE)) && (await othersReach(at))) found.push(at)
  }
  return found
}

async function othersReach(folder: string): Promise<boolean> {
  const above = dirname(folder)
  if (above === folder) return true
  return (await othersMay(above, await lstat(above), GROUP_ENTERS, ALL_ENTER)) && (await othersReach(above))
}

async function othersMay(folder: string, info: Stats, ofGroup: number, ofAll: number): Promise<boolean> {
  if ((info.mode & ofAll) !== 0) return true
  if ((info.mode & ofGroup) === 0) return false
  return (await isOfTeam(info)) || (process.platform === 'linux' && (await hasAccessList(folder, info)))
}

/** A group with the number of the owner is theirs alone, unless others have joined it, as they do that of www-data. */
async function isOfTeam({ uid, gid }: Stats): Promise<boolean> {
  if (isOwnGroup(gid)) return false
  if (gid !== uid || (gid !== UNMAPPED && process.getgroups?.().includes(gid) === true)) return true
  const groups = await readFile('/etc/group', 'utf8').catch(() => '')
  const [, name, members] = new RegExp(`^(.+):.*:${gid}:(.+)$`, 'm').exec(groups) ?? []
  return members !== name
}
