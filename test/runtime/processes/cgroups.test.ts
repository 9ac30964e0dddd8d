import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir, readdir, readFile, rmdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect, it, onTestFinished, vi } from 'vitest'
import { ownerMark } from '../../../src/runtime/processes.ts'
import { ControlGroups } from '../../../src/runtime/programs/control-groups.ts'
import { mayMount } from '../../../src/runtime/sandbox/bubblewrap.ts'
import { folder } from '../../support/folder.ts'

const LIMITS = { memoryBytes: 64 * 1024 ** 2, cores: 1, processes: 16, niceness: 0 }

const groups = await ControlGroups.open()

/** A process in the cgroup of a node that has just died. Any node on the machine may clean that up from then on. */
async function orphan(): Promise<{ readonly left: ChildProcess; readonly ended: Promise<unknown> }> {
  const [node, left] = [spawn('sleep', ['600']), spawn('sleep', ['600'])]
  onTestFinished(() => [node, left].forEach(child => child.kill()))
  const ended = once(left, 'exit')
  const group = await (await ControlGroups.open(ownerMark(node.pid)))?.make(LIMITS)
  for (const file of group?.joins ?? []) await writeFile(file, String(left.pid))
  node.kill()
  await once(node, 'exit')
  return { left, ended }
}

it('limits memory and processes where systemd does not delegate the cpu controller', async () => {
  const base = { dir: await folder(), isV2: true, depth: 1, controllers: ['memory', 'pids'] }
  const [delegated] = ControlGroups.candidates([base], '1-1')
  expect(delegated?.limitsCpu).toBe(false)
  const group = await delegated?.make(LIMITS)
  await group?.setCores(2)
  const dir = dirname(group?.joins[0] ?? '')
  expect(await readFile(join(dir, 'memory.max'), 'utf8')).toBe(String(LIMITS.memoryBytes))
  expect((await readdir(dir)).filter(name => !name.startsWith('memory.'))).toEqual(['pids.max'])
  const above = { ...base, depth: 2, controllers: ['cpu', 'memory', 'pids'] }
  expect(ControlGroups.candidates([base, above], '1-1').map(found => found.limitsCpu)).toEqual([true, false])
})

it.skipIf(groups === undefined)('kills the orphans of a dead node at startup', async () => {
  const { ended } = await orphan()
  await ControlGroups.open()
  expect(await ended).toEqual([null, 'SIGKILL'])
})

it.skipIf(groups === undefined)('starts despite orphans owned by another user', async () => {
  const { left } = await orphan()
  const kill = vi.spyOn(process, 'kill').mockImplementation(() => {
    left.kill()
    throw Object.assign(new Error('kill EPERM'), { code: 'EPERM' })
  })
  onTestFinished(() => kill.mockRestore())
  expect(await ControlGroups.open()).toBeDefined()
})

it.skipIf(groups === undefined)('keeps an unrelated cgroup with the same name prefix', async () => {
  const group = await groups?.make(LIMITS)
  const other = join(dirname(dirname(group?.joins[0] ?? '')), `nightshift-of-others-${process.pid}`)
  await mkdir(other)
  await ControlGroups.open()
  expect(existsSync(other)).toBe(true)
  await rmdir(other)
  await group?.remove()
})

const OTHER_NODE = `
import { ControlGroups } from '${new URL('../../../src/runtime/programs/control-groups.ts', import.meta.url).href}'
const group = await (await ControlGroups.open()).make(${JSON.stringify(LIMITS)})
process.stdout.write(group.joins[0])
process.stdin.resume().on('end', () => group.remove())`

it.runIf(groups !== undefined && mayMount())('keeps the cgroups of a node in another PID namespace', async () => {
  const ours = await groups?.make(LIMITS)
  onTestFinished(async () => await ours?.remove())
  const program = [process.execPath, '--input-type=module', '--eval', OTHER_NODE]
  const other = spawn('unshare', ['--pid', '--mount-proc', '--kill-child', ...program])
  const closed = once(other, 'close')
  onTestFinished(async () => {
    other.stdin.end()
    await closed
  })
  const [theirs] = await once(other.stdout, 'data')
  await ControlGroups.open()
  expect([ours?.joins[0] ?? '', String(theirs)].map(existsSync)).toEqual([true, true])
})

/** On request, fills unread sockets and prints the buffered MiB. */
const SOCKETS = `
import socket, sys
sys.stdin.read()
server, kept, sent = socket.create_server(('127.0.0.1', 0)), [], 0
for _ in range(50):
    kept.append(socket.create_connection(server.getsockname()))
    kept.append(server.accept())
    try:
        while True: sent += kept[-2].send(bytes(65536), socket.MSG_DONTWAIT)
    except BlockingIOError: pass
print(sent >> 20)`

it.skipIf(groups === undefined)('a cgroup counts socket buffers as memory', async () => {
  const group = await groups?.make(LIMITS)
  const app = spawn('/usr/bin/python3', ['-c', SOCKETS])
  const closed = once(app, 'close')
  for (const file of group?.joins ?? []) await writeFile(file, String(app.pid))
  app.stdin.end()
  const sentMiB = Number(await text(app.stdout))
  await closed
  await group?.remove()
  expect(sentMiB).toBeLessThan(80)
})
