import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, openSync, renameSync, symlinkSync } from 'node:fs'
import { chown, access, mkdir, mkdtemp, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { setImmediate as nextTurn, setTimeout as delay } from 'node:timers/promises'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { clusterUp, readCluster } from '../../src/cluster/cluster.ts'
import { nodeIsRunning } from '../../src/cluster/node-process.ts'
import { removeClusterDirectory } from '../../src/cluster/cleanup.ts'
import { throwAwayDirectory } from '../../src/cluster/throw-away.ts'
import { folder } from '../support/folder.ts'

describe('a cluster whose coordinator was killed', () => {
  let dir: string
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  })
  afterEach(async () => {
    await rm(dir, { recursive: true, force: true })
  })

  it('keeps its jobs and its ledger when it cannot be started again', async () => {
    const dataDir = join(dir, 'coordinator')
    await mkdir(join(dataDir, 'state'), { recursive: true })
    await writeFile(join(dataDir, 'state', 'CURRENT'), 'books')
    const coordinator = { pid: 2 ** 30, peerId: 'abc', addresses: ['/ip4/127.0.0.1/tcp/4001/p2p/abc'], dataDir }
    await writeFile(join(dir, 'cluster.json'), JSON.stringify({ dir, coordinator, workers: [] }))
    // for machines without bubblewrap
    await writeFile(join(dir, 'not-isolated'), '')
    await expect(clusterUp({ dir, workers: 1, liars: 0, slow: 0 })).rejects.toMatchObject({ code: 'NS_E_CLUSTER' })
    expect(await readFile(join(dataDir, 'state', 'CURRENT'), 'utf8')).toBe('books')
  })
})

it.runIf(process.platform === 'linux')('does not mistake a reused pid for a node, on Linux or macOS', async () => {
  const other = spawn('sh', ['-c', 'read line', '--data', '60'])
  const shell = spawn('sh', ['-c', 'echo; read line'])
  await once(shell.stdout, 'data')
  const seen = vi.spyOn(process, 'platform', 'get')
  try {
    // a process shows its arguments a moment after its start
    await vi.waitUntil(async () => await nodeIsRunning({ pid: other.pid ?? 0, dataDir: '60' }))
    for (const platform of ['linux', 'darwin'] as const) {
      seen.mockReturnValue(platform)
      expect(await nodeIsRunning({ pid: other.pid ?? 0, dataDir: '/cluster/worker-1' })).toBe(false)
      expect(await nodeIsRunning({ pid: other.pid ?? 0, dataDir: '60' })).toBe(true)
      expect(await nodeIsRunning({ pid: shell.pid ?? 0, dataDir: 'sh' })).toBe(false)
      for (const pid of [other.pid ?? 0, -1]) expect(await nodeIsRunning({ pid, dataDir: '' })).toBe(false)
    }
  } finally {
    seen.mockRestore()
    other.kill()
    shell.kill()
  }
})

it('rejects a cluster directory with unrelated files, which teardown would delete', async () => {
  const dir = await folder({ 'thesis.txt': 'mine', coordinator: 'a file, so that no node starts' })
  await expect(clusterUp({ dir, workers: 1, liars: 0, slow: 0 })).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  expect(await readFile(join(dir, 'thesis.txt'), 'utf8')).toBe('mine')
  const other = await folder({ 'cluster.json': { dir, workers: [] } })
  expect(await readCluster(other)).toMatchObject({ dir: other })
})

it('rejects a cluster directory that holds a standalone coordinator', async () => {
  const dir = await folder({ 'coordinator/identity.key': 'damaged, so that no node starts' })
  await expect(clusterUp({ dir, workers: 1, liars: 0, slow: 0 })).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  expect(existsSync(join(dir, 'coordinator/identity.key'))).toBe(true)
})

it.runIf(process.getuid?.() === 0)('rejects a cluster.json owned by another user', async () => {
  const dir = await folder({ 'cluster.json': { workers: [] } })
  await chown(join(dir, 'cluster.json'), 65_534, 65_534)
  await expect(readCluster(dir)).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
})

describe('removeClusterDirectory', () => {
  it.runIf(process.platform === 'linux')('kills leftover nodes and removes the directory', async () => {
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
    const left = spawn(process.execPath, ['-e', 'setInterval(() => {}, 1000)', '--', '--data', join(dir, 'worker-1')])
    const ended = once(left, 'exit')
    await once(left, 'spawn')
    await removeClusterDirectory(dir)
    await ended
    expect(existsSync(dir)).toBe(false)
  })

  it.runIf(process.platform === 'linux' && process.getuid?.() === 0)("ignores another user's process", async () => {
    const dir = await folder()
    const other = spawn('/bin/sh', ['-c', 'read line', '--data', join(dir, 'worker-1')], { uid: 65_534, cwd: '/' })
    try {
      await once(other, 'spawn')
      await delay(100)
      await removeClusterDirectory(dir)
      expect(other.signalCode).toBeNull()
    } finally {
      other.kill()
    }
  })

  it.runIf(process.getuid?.() === 0 && spawnSync('setpriv', ['--version']).status === 0)(
    "ignores another user's setuid process",
    async () => {
      const dir = await folder()
      // In /proc/PID/status the name precedes the Uid line, which it spoofs.
      symlinkSync('/bin/bash', join(dir, '\rUid:\t0'))
      const words = [join(dir, '\rUid:\t0'), '-pc', 'echo; read line', '--', '--data', join(dir, 'w')]
      const other = spawn('setpriv', ['--ruid', '65534', ...words])
      try {
        await once(other.stdout, 'data')
        await removeClusterDirectory(dir)
        expect(await nodeIsRunning({ pid: other.pid ?? 0, dataDir: join(dir, 'w') })).toBe(true)
      } finally {
        other.kill()
      }
    }
  )
})

describe('a temporary cluster directory', () => {
  const DEAD = 2 ** 30
  let dir: string
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
    vi.stubEnv('TMPDIR', join(dir, 'tmp'))
    vi.stubEnv('NIGHTSHIFT_DATA', join(dir, 'data'))
  })
  afterEach(async () => {
    vi.unstubAllEnvs()
    await rm(dir, { recursive: true, force: true })
  })

  it('is private, and cleanup ignores the shared temp directory', async () => {
    const trap = join(dir, 'tmp', 'nightshift-local-trap')
    await mkdir(trap, { recursive: true })
    await writeFile(join(trap, 'owner'), String(DEAD))
    const own = await throwAwayDirectory()
    expect(await readFile(join(trap, 'owner'), 'utf8')).toBe(String(DEAD))
    const parent = dirname(own)
    expect(parent.startsWith(join(dir, 'data'))).toBe(true)
    for (const folder of [own, parent]) expect((await stat(folder)).mode & 0o777).toBe(0o700)
  })

  it.skipIf(process.platform === 'win32')(
    'is created despite a FIFO planted in the shared temp directory',
    async () => {
      const pipe = join(dir, 'tmp', 'nightshift-local-trap', 'owner')
      await mkdir(dirname(pipe), { recursive: true })
      execFileSync('mkfifo', [pipe])
      const made = await Promise.race([throwAwayDirectory(), delay(60_000, 'it hangs', { ref: false })])
      // Unblock any reader, which would keep the test process alive.
      closeSync(openSync(pipe, 'r+'))
      expect(made).toContain(join(dir, 'data'))
    }
  )

  it.skipIf(process.platform === 'win32').each([
    ['where others can write', async () => join(dir, 'tmp', 'nightshift-local-trap')],
    ['in what a killed command left', async () => (await throwAwayDirectory()).replace(`/${process.pid}-`, `/${DEAD}-`)]
  ])('is cleaned up safely during a symlink race %s', async (_, trapFolder) => {
    const trap = await trapFolder()
    const [bait, victim] = [join(trap, 'bait'), join(dir, 'victim')]
    // Node's rm is path-based and takes one turn per level, so at this depth the swap always wins.
    const deep = `${'a/'.repeat(100)}file`
    for (const file of [join(bait, deep), join(bait, 'first'), join(victim, deep), join(trap, 'owner')]) {
      await mkdir(dirname(file), { recursive: true })
      await writeFile(file, String(DEAD))
    }
    let isOver = false
    const swapping = (async () => {
      while (existsSync(join(bait, 'first'))) {
        if (isOver) return
        await nextTurn()
      }
      renameSync(bait, join(dir, 'moved'))
      symlinkSync(victim, bait)
    })().catch(() => undefined) // the folder may be gone by then
    await throwAwayDirectory().finally(() => (isOver = true))
    await swapping
    expect(existsSync(join(victim, deep))).toBe(true)
  })

  it('is removed by the next command if its owner was killed', async () => {
    const own = await throwAwayDirectory()
    const parent = dirname(own)
    const left = own.replace(`${process.pid}-`, `${DEAD}-`)
    // A home directory may be shared between machines.
    const elsewhere = join(parent, `${DEAD}-another-abcdef`)
    for (const folder of [left, elsewhere]) await mkdir(folder)
    const running = await throwAwayDirectory()
    await throwAwayDirectory()
    await expect(access(left)).rejects.toThrow()
    for (const folder of [running, elsewhere]) await access(folder)
  })
})
