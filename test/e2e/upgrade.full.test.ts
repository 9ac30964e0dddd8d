import { cp, mkdir, mkdtemp, readdir, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { nightshift, until } from '../support/command.ts'
import { launch, type StartedNode } from '../support/nodes.ts'

const ROOT = fileURLToPath(new URL('../..', import.meta.url))
const COPIED = ['pyodide', '@bjorn3']
let folder: string
const nodes: StartedNode[] = []

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), 'nightshift-upgrade-'))
})
afterEach(async () => {
  await Promise.all(
    nodes.splice(0).map(async node => {
      await node.stop('SIGKILL')
    })
  )
  await rm(folder, { recursive: true, force: true })
})

it('nodes keep running jobs after their installation is deleted', async () => {
  const installed = join(folder, 'installed')
  await install(installed)
  const main = join(installed, 'dist/cli/main.js')
  const common = ['--listen', '/ip4/127.0.0.1/tcp/0', '--profile', 'local', '--no-containers']
  const cacheOf = (node: string) => ({ NIGHTSHIFT_CACHE: join(folder, `cache-${node}`) })
  const admitting = [...common, '--admit', 'anyone']
  const coordinator = await launch([], 'coordinator', join(folder, 'c'), admitting, cacheOf('c'), main)
  nodes.push(coordinator)
  const dial = coordinator.addresses.flatMap(address => ['--peer', address])
  nodes.push(await launch([], 'worker', join(folder, 'w'), [...common, ...dial, '--slots', '1'], cacheOf('w'), main))
  for (const node of ['c', 'w'])
    await until(
      async () =>
        (await readdir(cacheOf(node).NIGHTSHIFT_CACHE)).filter(name => /^runtime-\w+$/.test(name)).length === 2
    )
  await rm(installed, { recursive: true })

  await nightshift('app', 'new', join(folder, 'hello'))
  await writeFile(join(folder, 'in.txt'), 'a\nb\nc\nd\n')
  const job = ['job', 'run', '--data', coordinator.dataDir, '--app', join(folder, 'hello'), '--replicas', '1']
  const engines = {
    'in processes': ['--partitioner', 'document', '--assembler', 'sum'],
    'in a sandbox': ['--partitioner', 'lines', '--assembler', 'schema', '--param', 'assembler.schema={}']
  }
  for (const [out, named] of Object.entries(engines)) {
    const ran = await nightshift(...job, ...named, '--input', join(folder, 'in.txt'), '--out', join(folder, out))
    expect(ran, nodes.map(node => node.log()).join('\n')).toMatchObject({ code: 0 })
    expect(await readdir(join(folder, out), { recursive: true })).not.toEqual([])
  }
})

/** Copies the installation. Dependencies are symlinked, except those that run in sandboxes. */
async function install(folder: string): Promise<void> {
  const libraries = join(folder, 'node_modules')
  await mkdir(libraries, { recursive: true })
  for (const path of ['dist', 'package.json', ...COPIED.map(name => join('node_modules', name))])
    await cp(join(ROOT, path), join(folder, path), { recursive: true })
  for (const name of await readdir(join(ROOT, 'node_modules')))
    if (!COPIED.includes(name)) await symlink(join(ROOT, 'node_modules', name), join(libraries, name))
}
