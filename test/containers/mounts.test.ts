import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { UserCaches } from '../../src/runtime/user-caches.ts'
import { openRig, type Rig, SOCKET } from './support/engine.ts'
import { busyboxLayer, makeImage, tar, type TestImage } from './support/image.ts'

const LIMITS = { wallMs: 120_000, memoryMiB: 64, outputBytes: 1024, outputFiles: 10, logBytes: 4096 }

let rig: Rig
let image: TestImage
let caches: UserCaches

beforeAll(async () => {
  const dataDir = await mkdtemp(join(tmpdir(), 'nightshift-mounts-'))
  rig = await openRig({ socket: SOCKET ?? 'none', scratchDir: join(dataDir, 'containers') })
  caches = await UserCaches.open(dataDir, { warn: vi.fn() }, () => 1)
  const files = ['main.sh', '.hidden', 'models/my weights', 'models/config', 'data/old', 'node_modules/a/old']
  const directories = ['', 'models/', 'data/', 'node_modules/', 'node_modules/a/']
  const layer = await tar([
    ...directories.map(name => ({ name: `app/${name}`, type: 'directory' as const })),
    ...files.map(name => ({ name: `app/${name}`, content: 'image\n' })),
    { name: 'app/latest', type: 'symlink', linkname: 'models/my weights' },
    { name: 'app/data/link', type: 'symlink', linkname: '/tmp' }
  ])
  image = makeImage([await busyboxLayer(), layer])
})

afterAll(async () => {
  await caches.close()
  await rig.close()
  await rm(dirname(rig.scratchDir), { recursive: true })
})

async function run(script: string, paths: readonly string[]) {
  const bundle = { 'main.sh': script, ...Object.fromEntries(paths.map(path => [path, 'app\n'])) }
  return await rig.run(image, '', { bundle, limits: LIMITS })
}

it("lays the app over the image's /app, read-only", async () => {
  const { outcome, log } = await run(
    `pwd; grep '' .hidden latest models/* lib/* node_modules/a/*
     for f in new models/new models/config .hidden; do touch $f 2>/dev/null && echo wrote $f; done; true`,
    ['models/config', 'models/né w', 'lib/util', 'node_modules/a/index']
  )
  expect(outcome).toMatchObject({ ok: true })
  expect(log.trim().split('\n')).toEqual([
    '/app',
    '.hidden:image',
    'latest:image',
    'models/config:app',
    'models/my weights:image',
    'models/né w:app',
    'lib/util:app',
    'node_modules/a/index:app'
  ])
})

it("keeps the app's files, and warns, where a directory cannot be merged", async () => {
  const { outcome, log } = await run("grep '' .hidden data/* models/*; [ ! -e lib ]", ['data/link', 'models/a,b'])
  expect(outcome).toMatchObject({ ok: true, logs: { stdout: '.hidden:image\ndata/link:app\nmodels/a,b:app\n' } })
  expect(log.match(/\/app\/\w+/g)).toEqual(['/app/data', '/app/models'])
})

it('keeps a cache for one user, across a reconnect, with files larger than any result', async () => {
  const as = async (user: string, script: string) =>
    await rig.run(image, script, { task: caches.forTask(user, { platform: 'docker', limits: LIMITS }) })
  const first = await as('ann', 'dd if=/dev/zero of=$USER_CACHE_DIR/model bs=1M seek=99 count=1')
  expect(first.outcome).toMatchObject({ ok: true })
  await rig.executor.selfTest(new AbortController().signal)
  expect((await as('bob', 'ls -A $USER_CACHE_DIR; echo end')).log).toBe('end\n')
  expect((await as('ann', 'stat -c %s $USER_CACHE_DIR/model')).log).toBe(`${100 * 1024 ** 2}\n`)
  expect(await rig.left()).toBe(0)
})
