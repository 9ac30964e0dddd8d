import { createHook } from 'node:async_hooks'
import { execFileSync, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { chownSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { collectResults, ResultAreas } from '../../src/runtime/result-area.ts'
import { AppDirCache, createTaskDirs } from '../../src/runtime/task-dirs.ts'
import { hostTask, MIB, scratch } from './support/tasks.ts'

const SIZE = { bytes: MIB, files: 10 }
const LIMITS = { wallMs: 1, memoryMiB: 1, outputBytes: 1, outputFiles: 100_000, logBytes: 1 }
const OWNER = { uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 }

describe.runIf(process.platform === 'linux')('a results directory', () => {
  test.each([
    ['with non-UTF-8 names', 1, 'bytes'],
    ['nested beyond PATH_MAX', 25, 'hidden']
  ])('hides no files %s', async (_, folders, full) => {
    const areas = new ResultAreas(scratch(), OWNER)
    const area = await areas.acquire(SIZE)
    const app = `
import os
for _ in range(${folders}):
    os.mkdir(b'\\xff' * 200)
    os.chdir(b'\\xff' * 200)
open(b'\\xff', 'wb').write(bytes(3_000_000))`
    execFileSync('python3', ['-c', app], { cwd: area.path })
    expect(await area.fullness()).toBe(full)
    await areas.release(area)
    expect(readdirSync(join(area.path, '..'))).toEqual([])
  })

  test('counts towards node disk usage until released', async () => {
    const areas = new ResultAreas(scratch(), OWNER)
    const [first, second] = [await areas.acquire(SIZE), await areas.acquire(SIZE)]
    for (const area of [first, second, second]) {
      writeFileSync(join(area.path, 'result'), randomBytes(MIB / 2))
      await area.fullness()
    }
    expect(areas.bytes / MIB).toBeCloseTo(1, 1)
    await Promise.allSettled([first.fullness(), areas.release(first)])
    expect(areas.bytes / MIB).toBeCloseTo(1 / 2, 1)
  })

  /** An area whose app keeps swapping its directories with symlinks to a host directory (TOCTOU). */
  async function swapped() {
    const secret = scratch()
    mkdirSync(join(secret, 'inner'))
    for (const name of ['file', 'inner/file']) writeFileSync(join(secret, name), Buffer.alloc(2 * MIB))
    const areas = new ResultAreas(scratch(), OWNER)
    const area = await areas.acquire(SIZE)
    const swaps = `
import ctypes, os
for n in range(20):
    os.makedirs(f'a{n}/inner')
    open(f'a{n}/file', 'w').close()
    os.symlink('${secret}', f'b{n}')
print(flush=True)
swap = ctypes.CDLL(None).renameat2
while True:
    for n in range(20): swap(-100, b'a%d' % n, -100, b'b%d' % n, 2)`
    const app = spawn('python3', ['-c', swaps], { cwd: area.path })
    const ended = once(app, 'exit')
    onTestFinished(async () => {
      app.kill('SIGKILL')
      await ended
    })
    await once(app.stdout, 'data')
    return { secret, areas, area }
  }

  test('leaks nothing about a host directory through a symlink race', async () => {
    const { area } = await swapped()
    for (let look = 0; look < 8; look++) expect(await area.fullness()).toBeUndefined()
  })

  test('deletes no host files through a symlink race', async () => {
    const { secret, areas, area } = await swapped()
    await Promise.allSettled([areas.release(area)])
    expect(readdirSync(secret, { recursive: true })).toHaveLength(3)
  })

  test('is removed without blocking the node, however many files it has', async () => {
    const areas = new ResultAreas(scratch(), OWNER)
    const area = await areas.acquire(SIZE)
    const app = `
import os
for folder in range(15):
    os.mkdir(str(folder))
    open(f'{folder}/first', 'w').close()
    for name in range(1000): os.link(f'{folder}/first', f'{folder}/{name}')`
    execFileSync('python3', ['-c', app], { cwd: area.path })
    let calls = 0
    const counting = createHook({ init: (_, type) => (calls += Number(type.startsWith('FSREQ'))) }).enable()
    await areas.release(area).finally(() => counting.disable())
    expect(calls).toBeLessThan(1500)
    expect(readdirSync(join(area.path, '..'))).toEqual([])
  })

  describe.runIf(process.getuid?.() === 0)('with restricted permissions or inodes', () => {
    test('is removed by a non-root node despite inaccessible directories', async ({ skip }) => {
      const hasSharedLibrary = Reflect.get(process.config.variables, 'node_shared') === true
      skip(hasSharedLibrary, 'after seteuid, the loader does not look for libnode beside the program')
      const dir = scratch()
      chownSync(dir, 65534, 65534)
      const areas = new ResultAreas(dir, { uid: 65534, gid: 65534 })
      const area = await areas.acquire(SIZE)
      const app = 'mkdir -p a/b c; echo x | tee a/b/x c/x; chmod 0 a/b a; chmod 500 c .'
      execFileSync('setpriv', ['--reuid', '65534', '--clear-groups', 'sh', '-c', app], { cwd: area.path })
      process.seteuid?.(65534)
      onTestFinished(() => process.seteuid?.(0))
      await areas.release(area)
      expect(readdirSync(dir)).toEqual([])
    })

    test('reports an unreadable result as an app failure when not root', async () => {
      const dir = scratch()
      chownSync(dir, 65534, 65534)
      writeFileSync(join(dir, 'closed'), '', { mode: 0 })
      process.seteuid?.(65534)
      onTestFinished(() => process.seteuid?.(0))
      const collected = await collectResults(dir, LIMITS, async () => undefined, new AbortController().signal)
      expect(collected).toMatchObject({ failure: { code: 'OUTPUT_INVALID', failureClass: 'app' } })
    })

    test('is full when its disk is nearly out of inodes', async () => {
      const dir = scratch()
      execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=1g,nr_inodes=1000', 'tmpfs', dir])
      onTestFinished(() => void execFileSync('umount', [dir]))
      const area = await new ResultAreas(dir, OWNER).acquire(SIZE)
      expect(await area.fullness()).toBeUndefined()
      execFileSync('sh', ['-c', 'for i in $(seq 960); do : > $i; done'], { cwd: dir })
      expect(await area.fullness()).toBe('disk')
    })
  })
})

test('limits the total size of result file names', async () => {
  const dir = scratch()
  const deep = Array.from({ length: 3 }, () => 'x'.repeat(250)).join('/')
  mkdirSync(join(dir, deep), { recursive: true })
  for (let i = 0; i < 9000; i++) writeFileSync(join(dir, deep, String(i).padStart(250, 'x')), '')
  const collect = (): Promise<void> => Promise.reject(new Error('it was collected'))
  const collected = await collectResults(dir, LIMITS, collect, new AbortController().signal)
  expect(collected).toMatchObject({ failure: { code: 'OUTPUT_INVALID' } })
})

test('does not create an app directory that would use the disk reserve', async () => {
  const dir = scratch()
  const hostPath = join(dir, 'stored')
  writeFileSync(hostPath, 'x')
  const file = { path: 'app', size: Number.MAX_SAFE_INTEGER, content: { hostPath, isStored: true as const } }
  await expect(new AppDirCache(join(dir, 'apps')).acquire('a', [file])).rejects.toMatchObject({
    failure: { code: 'DISK_FULL', failureClass: 'node' }
  })
  expect(readdirSync(join(dir, 'apps'))).toEqual([])
})

test('counts subdirectories towards the app cache quota', async () => {
  const dir = join(scratch(), 'apps')
  const apps = new AppDirCache(dir, 2 * MIB)
  const files = ['a', 'b', 'c'].map(name => ({
    path: `${name}/`.repeat(200) + name,
    size: 0,
    content: new Uint8Array()
  }))
  await apps.acquire('a', files)
  await apps.release('a')
  expect(readdirSync(dir)).toEqual([])
})

test('stops staging files when the task is cancelled', async () => {
  const dir = scratch()
  const cancel = new AbortController()
  let placed = 0
  const content = (): Promise<Uint8Array> => {
    if (++placed === 2) cancel.abort()
    return Promise.resolve(new Uint8Array())
  }
  const files = ['a', 'b', 'c', 'd'].map(path => ({ path, size: 0, content }))
  const inputs = join(dir, 'inputs')
  const services = { inputs, apps: new AppDirCache(join(dir, 'apps')), areas: new ResultAreas(dir, OWNER) }
  await createTaskDirs(hostTask('', { extraInputs: { RESULT_DIR: files } }), services, cancel.signal).catch(
    () => undefined
  )
  expect(placed).toBe(2)
  expect(readdirSync(inputs)).toEqual([])
})

test('rejects input with a million directories before staging', async () => {
  const dir = scratch()
  const content = (): Promise<Uint8Array> => Promise.reject(new Error('it was begun'))
  const files = Array.from({ length: 2000 }, (_, i) => ({ path: `${i}/${'a/'.repeat(500)}a`, size: 0, content }))
  const services = {
    inputs: join(dir, 'inputs'),
    apps: new AppDirCache(join(dir, 'apps')),
    areas: new ResultAreas(dir, OWNER)
  }
  const task = hostTask('', { input: { directory: 'SOURCE_DIR', files } })
  await expect(createTaskDirs(task, services, new AbortController().signal)).rejects.toThrow('1002000 directories')
})
