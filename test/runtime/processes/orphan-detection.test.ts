import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { chmod, copyFile, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { processCmdline } from '../../../src/runtime/processes.ts'
import { killOrphanedSandboxes } from '../../../src/runtime/sandbox/bubblewrap.ts'
import { folder } from '../../support/folder.ts'

const canImpersonate = process.getuid?.() === 0 && spawnSync('unshare', ['-pf', 'setpriv', '--version']).status === 0

it.runIf(canImpersonate)('orphan cleanup ignores a fake bwrap of another user', async () => {
  const dir = await folder()
  await chmod(dir, 0o755)
  await copyFile('/bin/sh', join(dir, 'bwrap'))
  const posing = [join(dir, 'bwrap'), '-c', 'echo; read line; echo alive', '--hostname', 'nightshift']
  const child = spawn('unshare', ['-pf', 'setpriv', '--reuid', '65533', ...posing])
  onTestFinished(() => void child.stdin.destroy())
  await once(child.stdout, 'data')
  await killOrphanedSandboxes()
  child.stdin.on('error', () => undefined).end('\n')
  expect((await child.stdout.toArray()).join('')).toBe('alive\n')
})

it.runIf(canImpersonate)('orphan cleanup ignores a fake bwrap inside another sandbox', async () => {
  const dir = await folder()
  await copyFile('/bin/sh', join(dir, 'bwrap'))
  const posing = [join(dir, 'bwrap'), '-c', 'echo; read line; echo alive', '--hostname', 'nightshift']
  const child = spawn('unshare', ['-pf', 'sh', '-c', '"$@"; :', 'sh', ...posing])
  onTestFinished(() => void child.stdin.destroy())
  await once(child.stdout, 'data')
  await killOrphanedSandboxes()
  child.stdin.on('error', () => undefined).end('\n')
  expect((await child.stdout.toArray()).join('')).toBe('alive\n')
})

it.runIf(canImpersonate)('orphan cleanup skips the huge /proc status files of other users', async () => {
  const groups = 'process.setgroups(Array.from({ length: 65_535 }, (_, i) => 100_000 + i)); process.setuid(65533)'
  const many = `for (let i = 0; i < 10; i++) child_process.spawn('cat', { cwd: '/' })`
  const child = spawn(process.execPath, ['-e', `${groups}; ${many}; console.log()`])
  onTestFinished(() => void child.kill())
  await once(child.stdout, 'data')
  const bytesRead = async (): Promise<number> => Number(/\d+/.exec(await readFile('/proc/self/io', 'utf8')))
  const before = await bytesRead()
  await killOrphanedSandboxes()
  expect((await bytesRead()) - before).toBeLessThan(4_000_000)
})

it.runIf(process.platform === 'linux')('reads only a prefix of a process command line', async () => {
  const long = Array.from({ length: 8 }, () => 'x'.repeat(100_000))
  const child = spawn('/bin/sh', ['-c', 'echo; read line', ...long])
  onTestFinished(() => void child.kill())
  await once(child.stdout, 'data')
  const words = await processCmdline(child.pid!)
  expect(words.slice(0, 2)).toEqual(['/bin/sh', '-c'])
  expect(words.join('').length).toBeLessThan(300_000)
})
