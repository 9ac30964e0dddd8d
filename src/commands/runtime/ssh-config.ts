import { readFileSync, writeFileSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import picomatch from 'picomatch'
import { tryRealpath, tryStat } from '../../fs/entries.ts'
import { orUndefined } from '../../util/fallible.ts'
import { listNamesIfReadable } from '../shared/tree.ts'

const SYSTEM_CONFIG = '/etc/ssh/ssh_config'
const WRITABLE_BY_OTHERS = 0o022

/**
 * OpenSSH refuses a configuration file that belongs to neither root nor the user, and in a sandbox root's files belong
 * to `nobody`. This copies those that it would accept outside into `dir`, and returns their mounts.
 */
export function sshConfigMounts(dir: string): Map<string, string> {
  const mounts = new Map<string, string>()
  const files = new Set([SYSTEM_CONFIG])
  for (const file of files) {
    const stats = tryStat(file)
    // What cannot be read here cannot be read by ssh either.
    const content = stats?.isFile() === true ? orUndefined(() => readFileSync(file)) : undefined
    if (stats === undefined || content === undefined) continue
    for (const included of includesOf(content.toString())) files.add(included)
    if (file === SYSTEM_CONFIG || stats.uid !== 0 || (stats.mode & WRITABLE_BY_OTHERS) !== 0) continue
    const copy = join(dir, `ssh-config-${mounts.size}`)
    writeFileSync(copy, content, { mode: 0o444 })
    mounts.set(copy, file)
  }
  return mounts
}

/** Real paths. */
function includesOf(config: string): string[] {
  const words = [...config.matchAll(/^\s*include[\s=]+(.+)/gim)].flatMap(
    ([, list = '']) => list.match(/[^\s"]+/g) ?? []
  )
  return words.flatMap(word => {
    const pattern = resolve(dirname(SYSTEM_CONFIG), word)
    const isMatch = picomatch(basename(pattern) || '/')
    const names = listNamesIfReadable(dirname(pattern)).filter(name => isMatch(name))
    return names.flatMap(name => tryRealpath(join(dirname(pattern), name)) ?? [])
  })
}
