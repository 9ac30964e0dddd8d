import { chown, mkdir, readdir, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { ownCgroups } from '../../src/runtime/hardware/cgroup-limits.ts'
import { until } from './command.ts'

const V1_CONTROLLERS = ['memory', 'pids', 'cpu', 'cpuacct', 'freezer']

export interface DelegatedCgroups {
  /** shell command with which root moves its shell into them */
  readonly enter: string
  readonly remove: () => Promise<void>
}

/** Creates cgroups that `uid` may subdivide, as systemd does for a login. Needs root. */
export async function delegateCgroups(name: string, uid: number): Promise<DelegatedCgroups> {
  const all = await ownCgroups()
  const v2 = all.find(
    ({ isV2, controllers }) => isV2 && ['memory', 'pids', 'cpu'].every(it => controllers.includes(it))
  )
  const v1 = all.filter(
    ({ isV2, depth, controllers }) => !isV2 && depth === 0 && controllers.some(it => V1_CONTROLLERS.includes(it))
  )
  const dirs = (v2 === undefined ? v1 : [v2]).map(({ dir: base }) => join(base, name))
  for (const dir of dirs) {
    await mkdir(join(dir, 'session'), { recursive: true })
    for (const path of ['.', 'cgroup.procs', 'session']) await chown(join(dir, path), uid, uid)
  }
  const enable = v2 === undefined ? [] : dirs.map(dir => `echo +memory +pids +cpu > '${dir}/cgroup.subtree_control'`)
  return {
    enter: [...enable, ...dirs.map(dir => `echo $$ > '${dir}/session/cgroup.procs'`)].join(' && '),
    remove: async () => {
      for (const dir of dirs) await removeCgroup(dir)
    }
  }
}

async function removeCgroup(dir: string): Promise<void> {
  for (const entry of await readdir(dir, { withFileTypes: true }))
    if (entry.isDirectory()) await removeCgroup(join(dir, entry.name))
  // busy until its killed processes have exited
  await until(async () => (await rmdir(dir).catch(() => 'busy')) === undefined)
}
