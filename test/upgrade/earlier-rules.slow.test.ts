import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { archiveOf, busyboxLayer, makeImage, tar } from '../containers/support/image.ts'
import { folder } from '../support/folder.ts'
import { launch } from '../support/nodes.ts'
import { builtRelease, cliOf, environmentIn, mainOf, ROOT } from './releases.ts'

/** Each line of its output differs between the rules of 0.5 and 0.6. */
const SCRIPT = `#!/bin/sh -e
{ busybox date -d @86399 +%F; echo "$LC_ALL $OMP_NUM_THREADS $HOME"; pwd; busybox ls /data; false; echo end; } >"$TASK_RESULTS_DIR/out"`
const CONFIG = {
  Env: ['PATH=/bin', 'TZ=JST-9', 'LANG=de_DE.UTF-8', 'OMP_NUM_THREADS=16', 'HOME=/home/ada'],
  WorkingDir: '/data',
  Volumes: { '/data': {} }
}
const UNDER_0_5 = '1970-01-01\nC.UTF-8 1 /tmp\n/app\nend\n'

async function lab(installation: string, settings: object = {}) {
  const manifest = { version: '1.0', entrypoint: 'main.sh', determinism: 'bitwise' }
  const container = { container: 'localhost/zoned:1', ...settings }
  const dir = await folder({
    'zoned/manifest.json': { ...manifest, name: 'zoned', platform: 'docker', platform_config: container },
    'zoned/app/main.sh': SCRIPT,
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
  const coordinator = await start('coordinator', 'c', installation)
  const layers = [await busyboxLayer(), await tar([{ name: 'data/seed', content: '1' }])]
  await writeFile(join(dir, 'image.tar'), await archiveOf(makeImage(layers, { config: CONFIG }), 'zoned'))
  await cli('image import image.tar --name localhost/zoned:1 --data c')
  let jobs = 0
  return {
    cli,
    addWorker: async (name: string, root: string) => {
      const { peerId } = await start(
        'worker',
        name,
        root,
        '--peer',
        coordinator.addresses[0] ?? '',
        '--own',
        coordinator.peerId
      )
      await expect.poll(async () => JSON.stringify(await cli('node list --data c'))).toContain(peerId)
      await cli(`node own ${peerId} --data c`)
    },
    run: async (app: string, trust: string) => {
      await cli(`job run --app ./${app} --trust ${trust} --out out${++jobs} --timeout 200 --data c`)
      return await readFile(join(dir, `out${jobs}/out`), 'utf8')
    }
  }
}

it('follows the rules of 0.5 for a coordinator of 0.5', async () => {
  const { run, addWorker } = await lab(await builtRelease('3d3c0707'))
  await addWorker('new', ROOT)
  for (const trust of ['local', 'private'])
    expect([await run('zoned', trust), await run('native', trust)], trust).toEqual([UNDER_0_5, 'end\n'])
})

it('gives an app that asks for them those rules, and only to workers that know the setting', async () => {
  const { cli, run, addWorker } = await lab(ROOT, { rules: '0.5' })
  await addWorker('old', await builtRelease('995228f67'))
  const { id } = (await cli('job run --app ./zoned --trust private --detach --data c')) as { id: string }
  const describe = async () => (await cli(`job describe ${id} --data c`)) as object
  await expect.poll(describe).toMatchObject({ state: 'STALLED', executions: 0 })
  await addWorker('new', ROOT)
  await expect.poll(describe).toMatchObject({ state: 'COMPLETED', executions: 1 })
  for (const trust of ['local', 'private'])
    expect([await run('zoned', trust), await run('native', trust)], trust).toEqual([UNDER_0_5, 'end\n'])
})
