import { execFile } from 'node:child_process'
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { loadIdentity } from '../../../src/network/identity.ts'
import { until } from '../../support/command.ts'
import { Internet, whyNoNetworks } from '../../support/netns.ts'

const MAIN = fileURLToPath(new URL('../../../dist/cli/main.js', import.meta.url))

/** A simulated machine: separate data directories and, where possible, a network namespace. */
interface Machine {
  readonly data: string
  /** Returns the command's stdout, or throws with its output. */
  readonly run: (...args: readonly string[]) => Promise<string>
  readonly pids: () => Promise<readonly number[]>
}

let dir: string
let internet: Internet | undefined
const machines: Machine[] = []
beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-own-'))
  if ((await whyNoNetworks()) === undefined) internet = await Internet.make()
})
afterAll(async () => {
  for (const machine of machines) for (const pid of await machine.pids()) process.kill(pid, 'SIGKILL')
  await internet?.close()
  await rm(dir, { recursive: true, force: true })
})

async function machine(name: string, last: number): Promise<Machine> {
  await internet?.host(name, last)
  const data = join(dir, name)
  const env = { ...process.env, NO_COLOR: '1', NIGHTSHIFT_DATA: data, NIGHTSHIFT_CLUSTER: join(data, 'cluster') }
  const [program = '', ...before] = [...(internet?.on(name) ?? []), process.execPath, MAIN]
  const made: Machine = {
    data,
    run: async (...args) =>
      await new Promise((resolve, reject) => {
        execFile(program, [...before, ...args], { env, cwd: dir }, (error, stdout, stderr) => {
          if (error === null) resolve(stdout)
          else reject(new Error(stdout + stderr))
        })
      }),
    pids: async () => {
      const all = (await readdir('/proc')).filter(entry => /^\d+$/.test(entry)).map(Number)
      const lines = await Promise.all(
        all.map(async pid => await readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => ''))
      )
      return all.filter((_, i) => lines[i]?.includes(`\0${data}`))
    }
  }
  machines.push(made)
  return made
}

interface Listed {
  readonly nodes: readonly { name: string; own: boolean; connected: boolean; accepted: number }[]
}

async function workersOf(first: Machine): Promise<Listed['nodes']> {
  return (JSON.parse(await first.run('node', 'list', '--output', 'json')) as Listed).nodes
}

it.skipIf(process.platform !== 'linux')(
  'two machines pair with up and join, share work and recover from being killed',
  async () => {
    const desk = await machine('desk', 1)
    const attic = await machine('attic', 2)
    const up = JSON.parse(await desk.run('up', '--name', 'desk', '--output', 'json')) as { join: { code: string } }
    const { code } = up.join
    await expect(attic.run('join', `${code.slice(0, -3)}xyz`)).rejects.toThrow(
      'NS_E_JOIN: this is not a whole join code'
    )
    expect(await attic.run('join', code, '--name', 'attic')).toContain('this machine works')
    const both = ['attic', 'desk'].map(name => expect.objectContaining({ name, own: true, connected: true }) as unknown)
    expect([...(await workersOf(desk))].sort((a, b) => a.name.localeCompare(b.name))).toEqual(both)
    await expect(desk.run('join', code)).rejects.toThrow('has a coordinator of its own')

    // The join code must not leak into process arguments or files.
    for (const pid of [...(await desk.pids()), ...(await attic.pids())])
      expect(await readFile(`/proc/${pid}/cmdline`, 'utf8')).not.toContain(code)
    for (const file of await readdir(dir, { recursive: true, withFileTypes: true }))
      if (file.isFile() && /log|json/.test(file.name))
        expect(await readFile(join(file.parentPath, file.name), 'utf8')).not.toContain(code)

    for (const { pids } of machines) for (const pid of await pids()) process.kill(pid, 'SIGKILL')
    await until(async () => (await Promise.all(machines.map(async ({ pids }) => await pids()))).flat().length === 0)
    await Promise.all([desk.run('up'), attic.run('up')])
    await until(async () => (await workersOf(desk)).every(({ connected }) => connected), 60_000)

    await mkdir(join(dir, 'in'))
    const names = Array.from({ length: 16 }, (_, i) => `${i}`)
    for (const name of names) await writeFile(join(dir, 'in', name), 'x'.repeat(Number(name)))
    await desk.run('map', '--chunk', '1', 'in/*', '--', 'sleep 0.5; wc -c < {} > {}.size')
    for (const name of names) expect(Number(await readFile(join(dir, 'in', `${name}.size`), 'utf8'))).toBe(Number(name))
    expect((await workersOf(desk)).map(({ accepted }) => accepted > 0)).toEqual([true, true])

    await desk.run('node', 'own', 'attic', '--remove')
    expect((await workersOf(desk)).find(({ name }) => name === 'attic')).toMatchObject({ own: false })
    expect(await attic.run('down', '--leave')).toContain('the worker of this machine is stopped')
    await expect(attic.run('join')).rejects.toThrow('a machine joins with a code')
    expect(await desk.run('down')).toContain('the worker and the coordinator of this machine are stopped')
    expect((await Promise.all(machines.map(async ({ pids }) => await pids()))).flat()).toEqual([])
  },
  300_000
)

it.skipIf(process.platform !== 'linux')(
  '"up" warns that a pre-existing coordinator stays open to its volunteers',
  async () => {
    const used = await machine('used', 3)
    await mkdir(join(used.data, 'coordinator'), { recursive: true, mode: 0o700 })
    await loadIdentity(join(used.data, 'coordinator'))
    expect(await used.run('up')).toContain('open to its volunteers')
    await used.run('down')
  }
)
