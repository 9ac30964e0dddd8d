import { glob, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { archiveOf, busyboxLayer, makeImage, tar } from '../containers/support/image.ts'
import { folder } from '../support/folder.ts'
import { launch } from '../support/nodes.ts'
import { builtRelease, cliOf, environmentIn, LAST_RELEASE, mainOf, ROOT } from './releases.ts'

/** Each line of its output differs between the rules of 0.5 and the current ones. */
const SCRIPT = `#!/bin/sh -e
[ "$CHUNK_COUNT" = 1 ] || busybox sleep 2
{ busybox date -d @86399 +%F; echo "$LC_ALL $OMP_NUM_THREADS $HOME"; pwd; busybox ls /data; case $- in *e*) echo errexit; esac; echo end; } >"$TASK_RESULTS_DIR/out"`
const CONFIG = {
  Env: ['PATH=/bin', 'TZ=JST-9', 'LANG=de_DE.UTF-8', 'OMP_NUM_THREADS=16', 'HOME=/home/ada'],
  WorkingDir: '/data',
  Volumes: { '/data': {} }
}
const RELEASE_5 = '3d3c0707'
const UNDER_0_5 = '1970-01-01\nC.UTF-8 1 /tmp\n/app\nend\n'
const UNDER_CURRENT_RULES = '1970-01-02\n 16 /home/ada\n/data\nseed\nerrexit\nend\n'
const CHUNKS = 5

async function lab(installation: string, settings: object) {
  const manifest = { version: '1.0', entrypoint: 'main.sh', determinism: 'bitwise' }
  const container = { container: 'localhost/zoned:1', ...settings }
  const dir = await folder({
    'zoned/manifest.json': { ...manifest, name: 'zoned', platform: 'docker', platform_config: container },
    'zoned/app/main.sh': SCRIPT,
    lines: Array.from({ length: CHUNKS }, (_, i) => `${i}\n`).join('')
  })
  let cli = cliOf(installation, dir)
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

  return {
    dir,
    cli,
    upgrade: async () => {
      await coordinator.stop()
      coordinator = await start('coordinator', 'c', ROOT)
      cli = cliOf(ROOT, dir)
      return cli
    },
    addWorker: async (name: string, root: string) => {
      const worker = await start(
        'worker',
        name,
        root,
        '--peer',
        coordinator.addresses[0] ?? '',
        '--slots',
        '1',
        '--own',
        coordinator.peerId
      )
      await expect.poll(async () => JSON.stringify(await cli('node list --data c'))).toContain(worker.peerId)
      await cli(`node own ${worker.peerId} --data c`)
      return worker
    }
  }
}

it.each([
  ['began under 0.5', RELEASE_5, {}],
  ['asked 0.7 for them', LAST_RELEASE.commit, { rules: '0.5' }]
])('a stored job that %s keeps its results, and takes none under the current rules', async (_, commit, settings) => {
  const released = await builtRelease(commit)
  const { dir, cli, addWorker, upgrade } = await lab(released, settings)
  const worker = await addWorker('w', released)
  const options = '--app ./zoned --partitioner lines --param partitioner.count=1 --input lines --trust private --data c'
  const { id } = (await cli(`job run ${options} --detach`)) as { id: string }
  await expect.poll(async () => (await cli(`job describe ${id} --data c`)).chunks.done as number).toBeGreaterThan(0)
  await worker.stop('SIGKILL')
  const current = await upgrade()
  await addWorker('w', ROOT)
  const { state, error, chunks } = await current(`job describe ${id} --data c`)
  expect([state, error.code]).toEqual(['FAILED', 'NS_E_JOB_STATE'])
  await expect(current(`job retry ${id} --data c`)).rejects.toThrow('NS_E_JOB_STATE')

  const contents = async (out: string) => {
    const paths = await Array.fromAsync(glob(join(dir, out, '**/out{,_*}')))
    return await Promise.all(paths.map(async path => await readFile(path, 'utf8')))
  }
  await current(`job get ${id} --partial --out kept --data c`)
  expect(await contents('kept')).toEqual(Array.from({ length: chunks.done }, () => UNDER_0_5))

  if ('rules' in settings) await expect(current(`job run ${options}`)).rejects.toThrow('NS_E_MANIFEST_INVALID')
  const manifest = join(dir, 'zoned/manifest.json')
  await writeFile(manifest, (await readFile(manifest, 'utf8')).replace(/,\s*"rules": ?"0.5"/, ''))
  await current(`job run ${options} --reuse ${id} --out again`)
  expect(await contents('again')).toEqual(Array.from({ length: CHUNKS }, () => UNDER_CURRENT_RULES))
})
