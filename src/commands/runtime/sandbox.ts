import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { isWithin, outermost, tryLstat } from '../../fs/entries.ts'
import { mayMount } from '../../runtime/sandbox/bubblewrap.ts'
import { lineage, listNamesIfReadable, readTarget } from '../shared/tree.ts'
import type { ViewLayout } from './view.ts'

/**
 * The start of a bubblewrap command line that shows this machine read-only. The sandbox guards the owner's commands
 * against accidents, so user, host name, process ids and devices are the real ones.
 * @param shared directories that stay writable
 * @param mountPoints directories that must exist in it, even if this machine lacks them
 */
export function sandboxArgs(
  {
    network,
    mounts = new Map(),
    writableMounts = new Map()
  }: Pick<ViewLayout, 'network' | 'mounts' | 'writableMounts'>,
  shared: readonly string[],
  mountPoints: readonly string[]
): string[] {
  const missing = outermost([...mountPoints, ...mounts.values(), ...writableMounts.values()]).filter(
    path => !existsSync(path)
  )
  // a read-only directory takes no new entry, so it is replaced by a tmpfs with the same entries
  const rebuilt = [...new Set(missing.map(path => lineage(dirname(path)).findLast(existsSync) ?? '/'))].sort()
  const rebuild = (directory: string): string[] =>
    listNamesIfReadable(directory).flatMap(name => {
      const path = join(directory, name)
      if (tryLstat(path)?.isSymbolicLink() === true) return ['--symlink', readTarget(path), path]
      return existsSync(path) && !shared.includes(directory) ? ['--ro-bind-try', path, path] : []
    })
  return [
    'bwrap',
    // in a user namespace root would lose access to other users' files
    ...(process.getuid?.() === 0 && mayMount() ? [] : ['--unshare-user']),
    ...(network ? [] : ['--unshare-net']),
    ...(rebuilt.includes('/') ? rebuild('/') : ['--ro-bind', '/', '/']),
    ...['--dev-bind', '/dev', '/dev', '--bind', '/proc', '/proc'],
    ...shared.flatMap(path => ['--bind', path, path]),
    ...rebuilt.flatMap(path => (path === '/' ? [] : ['--tmpfs', path, ...rebuild(path)])),
    ...missing.flatMap(path => ['--dir', path]),
    ...[...mounts].flatMap(([source, target]) => ['--ro-bind', source, target]),
    ...[...writableMounts].flatMap(([source, target]) => ['--bind', source, target]),
    ...rebuilt.flatMap(path => (isWithin(path, shared) ? [] : ['--remount-ro', path]))
  ]
}
