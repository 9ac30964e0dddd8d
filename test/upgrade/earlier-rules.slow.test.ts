import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { archiveOf, busyboxLayer, makeImage, tar } from '../containers/support/image.ts'
import { folder } from '../support/folder.ts'
import { launch } from '../support/nodes.ts'
import { builtRelease, cliOf, environmentIn, mainOf, ROOT } from './releases.ts'

/** Each line of its output differs between the rules of 0.5 and 0.6. */
const SCRIPT = `#!/bin/sh -e
[ "$CHUNK_COUNT" = 1 ] || busybox sleep 2
{ busybox date -d @86399 +%F; echo "$LC_ALL $OMP_NUM_THREADS $HOME"; pwd; busybox ls /data; case $- in *e*) echo errexit; esac; echo end; } >"$TASK_RESULTS_DIR/out"`
const CONFIG = {
  Env: ['PATH=/bin', 'TZ=JST-9', 'LANG=de_DE.UTF-8', 'OMP_NUM_THREADS=16', 'HOME=/home/ada'],
  WorkingDir: '/data',
  Volumes: { '/data': {} }
}
const [RELEASE_5, RELEASE_6] = ['3d3c0707', '995228f67']
const UNDER_0_5 = '1970-01-01\nC.UTF-8 1 /tmp\n/app\nend\n'
const UNDER_0_6 = '1970-01-02\n 16 /home/ada\n/data\nseed\nerrexit\nend\n'
const CHUNKS = 5

async function lab(installation: string, settings: object = {}) {
  const manifest = { version: '1.0', entrypoint: 'main.sh', determinism: 'bitwise' }
  const container = { container: 'localhost/zoned:1', ...settings }
  const dir = await folder({
    'zoned/manifest.json': { ...manifest, name: 'zoned', platform: 'docker', platform_config: container },
    'zoned/app/main.sh': SCRIPT,
    'plain/manifest.json': {
      ...manifest,
      name: 'plain',
      platform: 'docker',
      platform_config: { container: 'localhost/plain:1' }
    },
    'plain/app/main.sh': '#!/bin/sh\necho end >"$TASK_RESULTS_DIR/out"',
    lines: Array.from({ length: CHUNKS }, (_, i) => `${i}\n`).join(''),
    'native/manifest.json': { ...manifest, name: 'native', platform: 'host', platform_config: settings },
    'native/app/main.sh': '#!/bin/sh -e\nfalse; echo end >"$TASK_RESULTS_DIR/out"'
  })
  const cli = cliOf(installation, dir)
  const start = async (role: 'coordinator' | 'worker', name: string, root: string, ...args: string[]) => {
    const local = ['--listen', '/ip4/127.0.0.1/tcp/0', '--profile', 'local', '--no-dht', ...args]
    const node = await launch([], role, join(dir, name), local, environmentIn(join(dir, 'home')), mainOf(root))
    onTestFinished(async () => await node.stop())
    return node
  }
  let coordinator = await start('coordinator', 'c', installation)
  const layers = [await busyboxLayer(), await tar([{ name: 'data/seed', content: '1' }])]
  await writeFile(join(dir, 'image.tar'), await archiveOf(makeImage(layers, { config: CONFIG }), 'zoned'))
  await cli('image import image.tar --name localhost/zoned:1 --data c')
  await writeFile(
    join(dir, 'plain.tar'),
    await archiveOf(makeImage(layers, { config: { Env: ['PATH=/bin', 'LANG=C.UTF-8'] } }), 'plain')
  )
  await cli('image import plain.tar --name localhost/plain:1 --data c')
  let jobs = 0
  return {
    dir,
    cli,
    upgrade: async () => {
      await coordinator.stop()
      coordinator = await start('coordinator', 'c', ROOT)
      return cliOf(ROOT, dir)
    },
    addWorker: async (name: string, root: string) => {
      const worker = await start(
        'worker',
        name,
        root,
        '--peer',
        coordinator.addresses[0] ?? '',
        '--own',
        coordinator.peerId
      )
      await expect.poll(async () => JSON.stringify(await cli('node list --data c'))).toContain(worker.peerId)
      await cli(`node own ${worker.peerId} --data c`)
      return worker
    },
    run: async (app: string, trust: string) => {
      await cli(`job run --app ./${app} --trust ${trust} --out out${++jobs} --timeout 200 --data c`)
      return await readFile(join(dir, `out${jobs}/out`), 'utf8')
    }
  }
}

it('follows the rules of 0.5 for a coordinator of 0.5', async () => {
  const { run, addWorker } = await lab(await builtRelease(RELEASE_5))
  await addWorker('new', ROOT)
  for (const trust of ['local', 'private'])
    expect([await run('zoned', trust), await run('native', trust)], trust).toEqual([UNDER_0_5, 'end\n'])
})

it('follows the current rules for a coordinator of 0.6', async () => {
  const { run, addWorker } = await lab(await builtRelease(RELEASE_6))
  await addWorker('new', ROOT)
  expect([await run('zoned', 'local'), await run('zoned', 'private')]).toEqual([UNDER_0_6, UNDER_0_6])
})

it('gives a worker of 0.5 only the apps whose results its rules cannot change, and warns of overrides', async () => {
  const { cli, run, addWorker } = await lab(ROOT)
  await addWorker('oldest', await builtRelease(RELEASE_5))
  expect(await run('plain', 'private')).toBe('end\n')
  const describe = async (app: string) => {
    const { id } = (await cli(`job run --app ./${app} --trust private --detach --data c`)) as { id: string }
    return async () => (await cli(`job describe ${id} --data c`)) as object
  }
  const [zoned, native, plain] = [await describe('zoned'), await describe('native'), await describe('plain')]
  for (const job of [zoned, native]) await expect.poll(job).toMatchObject({ state: 'STALLED', executions: 0 })
  expect(await zoned()).toMatchObject({ warnings: [expect.stringContaining('TZ, LANG, OMP_NUM_THREADS, WORKDIR')] })
  expect(await plain()).toMatchObject({ warnings: [] })
  await addWorker('old', await builtRelease(RELEASE_6))
  expect(await run('zoned', 'private')).toBe(UNDER_0_6)
})

it.each(['private', 'local'])('keeps the rules of a %s job through an upgrade from 0.5', async trust => {
  const released = await builtRelease(RELEASE_5)
  const { dir, cli, addWorker, upgrade } = await lab(released)
  const worker = await addWorker('w', released)
  const options = `--app ./zoned --partitioner lines --param partitioner.count=1 --input lines --trust ${trust} --data c`
  const { id } = (await cli(`job run ${options} --detach`)) as { id: string }
  await expect.poll(async () => (await cli(`job describe ${id} --data c`)).chunks.done as number).toBeGreaterThan(0)
  await worker.stop('SIGKILL')
  const current = await upgrade()
  expect((await current(`job describe ${id} --data c`)).chunks.done).toBeLessThan(CHUNKS)
  await addWorker('old', await builtRelease(RELEASE_6))
  await addWorker('w', ROOT)
  await current(`job wait ${id} --data c`)
  await current(`job get ${id} --out kept --data c`)
  const contents = async (out: string) =>
    await Promise.all(
      (await readdir(join(dir, out)))
        .filter(name => name.startsWith('out'))
        .map(async name => await readFile(join(dir, out, name), 'utf8'))
    )
  expect(await contents('kept/outputs')).toEqual(Array.from({ length: CHUNKS }, () => UNDER_0_5))
  const again = await current(`job run ${options} --reuse ${id} --out again`)
  expect(await current(`job describe ${again.id} --data c`)).toMatchObject({ reuse: { chunks: 0 } })
})

it('gives an app that asks for them those rules, and only to workers that know the setting', async () => {
  const { cli, run, addWorker } = await lab(ROOT, { rules: '0.5' })
  await addWorker('old', await builtRelease(RELEASE_6))
  const { id } = (await cli('job run --app ./zoned --trust private --detach --data c')) as { id: string }
  const describe = async () => (await cli(`job describe ${id} --data c`)) as object
  await expect.poll(describe).toMatchObject({ state: 'STALLED', executions: 0 })
  await addWorker('new', ROOT)
  await expect.poll(describe).toMatchObject({ state: 'COMPLETED', executions: 1 })
  for (const trust of ['local', 'private'])
    expect([await run('zoned', trust), await run('native', trust)], trust).toEqual([UNDER_0_5, 'end\n'])
})
