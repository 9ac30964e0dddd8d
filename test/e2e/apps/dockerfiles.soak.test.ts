import { execFileSync } from 'node:child_process'
import { chmod, mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { HAS_PODMAN, Podman } from '../../support/podman.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { type Idiom, IDIOMS } from './dockerfile-idioms.ts'

// Podman builds each image and runs a script in it. Nightshift must print the same and end with the same code, or name
// the difference: without an engine as a user and as root, and through Podman's socket.

const BASE = `mkdir -p bin etc home usr/bin; mkdir -m 700 root; mkdir -m 1777 tmp
  cp /bin/busybox /bin/bash bin/
  for name in $(busybox --list); do [ -e bin/$name ] || ln -s busybox bin/$name; done
  ln -s /bin/env usr/bin/env
  cp -rL --parents $(ldd /bin/bash | grep -o '/[^ ]*') /usr/lib/locale/C.utf8 /usr/share/zoneinfo/{Asia/Tokyo,America/Chicago} .
  echo root:x:0:0::/root:/bin/sh > etc/passwd; echo root:x:0: > etc/group
  tar -cf ../base.tar .`

let podman: Podman
let machines: UserMachines
let engine: string
let files: string
const USER = {}
const ROOT = { on: 'host1', isRoot: true } as const

/** Returns the app's directory, which also has the image's archive. */
async function build({ dockerfile, script, files: more = [] }: Idiom, image: string): Promise<string> {
  const dir = join(files, image.replaceAll(/\W/g, '-'))
  await mkdir(join(dir, 'app'), { recursive: true })
  const manifest = { name: 'idiom', version: '1.0', entrypoint: 'main.sh', platform_config: { container: image } }
  await writeFile(join(dir, 'manifest.json'), JSON.stringify(manifest))
  await writeFile(join(dir, 'Dockerfile'), `FROM localhost/base\n${dockerfile}\n`)
  await writeFile(join(dir, 'data.txt'), 'some data\n')
  for (const name of ['main.sh', ...more]) await writeFile(join(dir, 'app', name), script, { mode: 0o755 })
  await podman.output('build', '--quiet', '--pull=never', '--network=none', '--format=docker', '-t', image, dir)
  await podman.output('save', '--quiet', '-o', join(dir, 'image.tar'), image)
  execFileSync('chmod', ['-R', 'a+rX', dir])
  return dir
}

describe.runIf(HAS_PODMAN && (await whyNoNetworks()) === undefined)('an image that Podman has built', () => {
  beforeAll(async () => {
    podman = await Podman.make()
    await mkdir(join(podman.dir, 'base'))
    execFileSync('bash', ['-ec', `umask 022; ${BASE}`], { cwd: join(podman.dir, 'base') })
    await podman.output('import', '--change', 'ENV PATH=/usr/bin:/bin', join(podman.dir, 'base.tar'), 'localhost/base')
    engine = await podman.serve()
    machines = await UserMachines.make()
    await machines.addRootMachine(ROOT.on)
    for (const as of [USER, ROOT]) {
      machines.start('exec nightshift coordinator --no-containers >coordinator.log 2>&1', as)
      await until(async () => (await machines.run('nightshift image list', as)).code === 0)
    }
    files = machines.path('..', 'idioms')
    await mkdir(files)
    await chmod(files, 0o755)
  })
  afterAll(async () => {
    await machines.close()
    await podman.close()
  })

  it.each(IDIOMS.map((idiom, i) => ({ ...idiom, image: `team/idiom:${i}` })))('$name', async idiom => {
    const { image, difference, isOfApp } = idiom
    const dir = await build(idiom, image)
    const mount = `${dir}/app/main.sh:/app/main.sh:ro`
    const { stdout, code } = await podman.run('run', '--rm', '--network=none', '-v', mount, image, '/app/main.sh')
    expect(stdout, 'the oracle has run the script').not.toBe('')
    for (const as of [USER, ROOT]) {
      const { stderr } = await machines.run(`nightshift image import ${dir}/image.tar --name ${image}`, as)
      if (difference !== undefined && isOfApp !== true) expect(stderr).toMatch(difference)
    }
    const runtimes = [
      ['as a user', USER, ''],
      ['as root', ROOT, ''],
      // a cache of its own, as on another machine
      ['through the engine', ROOT, `DOCKER_HOST=${engine} XDG_CACHE_HOME=$HOME/engine`]
    ] as const
    for (const [name, as, env] of runtimes) {
      const ran = await machines.run(`echo | ${env} nightshift app test ${dir} --input -`, as)
      const ours = { stdout: ran.stdout, code: Number(/exited with code (\d+)/.exec(ran.stderr)?.[1] ?? ran.code) }
      if (difference === undefined) expect.soft(ours, `${name}: ${ran.stderr}`).toEqual({ stdout, code })
      else {
        // the engine runs some of its own images unchanged
        if (env === '') expect.soft(ours, name).not.toEqual({ stdout, code })
        expect.soft(ran.stderr, name).toMatch(difference)
      }
    }
  })

  it('is fetched once for all tests of an app', async () => {
    const dir = await build({ name: '', dockerfile: 'LABEL fetched=once', script: 'true' }, 'team/once:1')
    await machines.output(`nightshift image import ${dir}/image.tar --name team/once:1`)
    const test = `echo | nightshift app test ${dir} --input -`
    await machines.output(test)
    // any further request for its archive would fail
    await machines.output('find ~/.local/share/nightshift/coordinator/blobs -type f -size +100k -exec chmod 0 {} +')
    expect((await machines.run('nightshift image export team/once:1 --out once.tar')).code).not.toBe(0)
    expect(await machines.run(test)).toMatchObject({
      code: 0,
      stderr: expect.not.stringContaining('warning') as string
    })
  })
})
