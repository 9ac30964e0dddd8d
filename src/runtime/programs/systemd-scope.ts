import { type ChildProcess, spawn } from 'node:child_process'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import type { Socket } from 'node:net'
import { basename, join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { ownCgroups } from '../hardware/cgroup-limits.ts'
import { ControlGroups, REQUIRED_CONTROLLERS } from './control-groups.ts'
import { runFile } from '../../util/run-file.ts'

// On cgroup v2 a login session's cgroup belongs to root, so a process started over SSH can create no cgroups. The
// user's systemd instance can move it into a scope whose subtree is the user's; see systemd.io/CGROUP_DELEGATION.

const SYSTEMD_TIMEOUT_MS = 10_000
const POLL_MS = 10
/** A cgroup with controllers for its children can hold no process, so the node itself lives in this child. */
const NODE_LEAF = 'node'

/**
 * Moves this process into a delegated scope of its own. There it can create cgroups, and an OOM kill in the terminal's
 * scope no longer ends it, or the reverse. Never throws: without a scope, tasks are sampled instead.
 */
export async function enterDelegatedScope(): Promise<void> {
  if (!(await mayLeaveCgroup())) return
  // Stays behind in the login session. After a logout, an empty session would end, and with it the user's systemd
  // instance and this process.
  const anchor = spawnIdleProcess()
  const scope = await createScope(process.pid).catch(() => undefined)
  if (scope === undefined) anchor.kill()
  else await enableControllers(scope).catch(() => undefined)
}

/** Whether this process can create cgroups, or could after `enterDelegatedScope`. It stays where it is. */
export async function canGetCgroups(): Promise<boolean> {
  if ((await ControlGroups.open()) !== undefined) return true
  if (!(await mayLeaveCgroup())) return false
  const probe = spawnIdleProcess()
  try {
    if (probe.pid === undefined) return false
    const controllers = await controllersOf(await createScope(probe.pid))
    return REQUIRED_CONTROLLERS.every(name => controllers.includes(name))
  } catch {
    return false
  } finally {
    probe.kill()
  }
}

/** A service, a batch job or a scope with limits was put where it is on purpose, and must stay there. */
async function mayLeaveCgroup(): Promise<boolean> {
  const own = (await ownCgroups()).find(({ isV2, depth }) => isV2 && depth === 0)
  if (own === undefined || !/^\/sys\/fs\/cgroup\/user\.slice\/.*\.scope$/.test(own.dir)) return false
  for (const file of ['memory.max', 'memory.high', 'cpu.max']) {
    const limit = await readFile(join(own.dir, file), 'utf8').catch(() => 'max')
    if (!limit.startsWith('max')) return false
  }
  return true
}

/** A process that ends with this one, because its input closes. */
function spawnIdleProcess(): ChildProcess {
  const child = spawn('cat', { stdio: ['pipe', 'ignore', 'ignore'], cwd: '/', detached: true })
  child.on('error', () => undefined).unref()
  ;(child.stdin as Socket | null)?.unref()
  return child
}

/** Has systemd move a process into a new scope, which is removed with its last process. Returns its directory. */
async function createScope(pid: number): Promise<string> {
  const name = `nightshift-${pid}-${Date.now()}.scope`
  const manager = ['org.freedesktop.systemd1', '/org/freedesktop/systemd1', 'org.freedesktop.systemd1.Manager']
  const properties = [
    ['PIDs', 'au', '1', String(pid)],
    // this also keeps systemd from stopping the scope when a task in it is OOM-killed
    ['Delegate', 'b', 'true'],
    ['CollectMode', 's', 'inactive-or-failed']
  ]
  const args = ['ssa(sv)a(sa(sv))', name, 'fail', String(properties.length), ...properties.flat(), '0']
  await runFile('busctl', ['--user', 'call', ...manager, 'StartTransientUnit', ...args], {
    timeout: SYSTEMD_TIMEOUT_MS,
    env: { XDG_RUNTIME_DIR: `/run/user/${process.getuid?.()}`, ...process.env }
  })
  // the call only queues a job
  for (let waitedMs = 0; waitedMs < SYSTEMD_TIMEOUT_MS; waitedMs += POLL_MS) {
    const [, path = ''] = /^0::(.*)$/m.exec(await readFile(`/proc/${pid}/cgroup`, 'utf8')) ?? []
    if (basename(path) === name) return join('/sys/fs/cgroup', path)
    await delay(POLL_MS)
  }
  throw new Error(`systemd did not start ${name}`)
}

async function controllersOf(cgroup: string): Promise<readonly string[]> {
  return (await readFile(join(cgroup, 'cgroup.controllers'), 'utf8')).trim().split(' ')
}

async function enableControllers(scope: string): Promise<void> {
  const leaf = join(scope, NODE_LEAF)
  await mkdir(leaf)
  await writeFile(join(leaf, 'cgroup.procs'), String(process.pid))
  // children that were started meanwhile; they may have exited
  const children = (await readFile(join(scope, 'cgroup.procs'), 'utf8')).split('\n').filter(Boolean)
  for (const pid of children) await writeFile(join(leaf, 'cgroup.procs'), pid).catch(() => undefined)
  const available = await controllersOf(scope)
  const wanted = [...REQUIRED_CONTROLLERS, 'cpu'].filter(name => available.includes(name))
  await writeFile(join(scope, 'cgroup.subtree_control'), wanted.map(name => `+${name}`).join(' '))
}
