import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import type { MachineView } from '../../../src/coordinator/reports/views.ts'
import { busyboxLayer, makeImage, tar } from '../../containers/support/image.ts'
import { NO_REGISTRY, Registry } from '../../containers/support/registry.ts'
import { folder } from '../../support/folder.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'

// A lab whose coordinator believes that it runs on arm64, and an x86-64 volunteer whose firewall leaves only a proxy.

const VOLUNTEER = { on: 'contributor1' } as const
const children: ChildProcess[] = []
let machines: UserMachines
let invitation: string
let image: string

async function json<T>(command: string, options = {}): Promise<T> {
  return JSON.parse(await machines.output(`nightshift ${command} --output json`, options)) as T
}

function serve(host: string, command: readonly string[]): void {
  const [program = '', ...args] = [...machines.internet.on(host), ...command]
  children.push(spawn(program, args, { stdio: 'ignore' }))
}

async function startRegistry(): Promise<void> {
  const variant = async (architecture: string) =>
    makeImage([await busyboxLayer(), await tar([{ name: 'variant', content: architecture }])], { architecture })
  const registry = await Registry.start(await folder())
  await registry
    .pushIndex({ arm64: await variant('arm64'), amd64: await variant('amd64') }, 'box', '1')
    .finally(async () => await registry.stop())
  serve('laptop', registry.command)
  image = `${registry.host}/box:1`
}

const lend = (login: string): string =>
  `HTTPS_PROXY=http://${login}${machines.ipOf('desktop')}:3128 nightshift lend ${invitation} --containers-of-others`

describe.runIf((await whyNoNetworks()) === undefined && !NO_REGISTRY && process.arch === 'x64')('a volunteer', () => {
  beforeAll(async () => {
    machines = await UserMachines.make()
    await machines.addContributor(VOLUNTEER.on)
    await startRegistry()
    serve('desktop', [
      'tinyproxy',
      '-d',
      '-c',
      `${await folder({ conf: 'Port 3128\nTimeout 600\nBasicAuth ada secret\n' })}/conf`
    ])
    const [program = '', ...args] = machines.internet.on(VOLUNTEER.on)
    execFileSync(program, [...args, 'iptables', '-A', 'INPUT', '-s', machines.ipOf('laptop'), '-j', 'DROP'])
    await writeFile(machines.path('arm.cjs'), "Object.defineProperty(process, 'arch', { value: 'arm64' })")
    // npm_config_arch selects the database's addon
    const invite = `npm_config_arch=x64 NODE_OPTIONS="-r $HOME/arm.cjs" nightshift invite --name Lab --description $'Maps\\nglaciers'`
    invitation = (await machines.output(invite)).trim()
    await machines.output('nightshift config set profile always', VOLUNTEER)
  })
  afterAll(async () => {
    for (const child of children) child.kill('SIGKILL')
    await machines.close()
  })

  it('is told when the proxy wants a login', async () => {
    expect(await machines.run(lend(''), VOLUNTEER)).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(/407[^]*USER:PASSWORD/)
    })
  })

  it("lends through the proxy, and sees the lab's description", async () => {
    expect(await machines.output(`${lend('ada:secret@')} 2>&1`, VOLUNTEER)).toContain('Maps glaciers')
    const { coordinators } = await json<{ coordinators: unknown }>('lend list', VOLUNTEER)
    expect(coordinators).toMatchObject([{ state: 'connected', description: 'Maps glaciers' }])
    await vi.waitFor(async () => {
      const { nodes } = await json<{ nodes: MachineView[] }>('node list')
      expect(nodes).toMatchObject([{ platforms: expect.arrayContaining(['docker']), outdated: false }])
      await machines.output(`nightshift node own ${nodes[0]?.peer}`)
    })
  })

  it("runs its own variant of the image, and sees the app's description", async () => {
    expect(await machines.output(`nightshift map --image ${image} --trust open 'cat /variant; echo {}' ::: 1`)).toBe(
      'amd641\n'
    )
    expect(await json('image list')).toMatchObject({ images: [{ architecture: 'arm64' }] })
    expect(await json('node auctions', VOLUNTEER)).toMatchObject({
      auctions: [{ description: expect.stringContaining('cat /variant') }]
    })
  })

  // A lower bound holds however busy the machine is.
  it.each(['downloadMbit', 'uploadMbit'])('transfers no faster than %s', async setting => {
    await machines.output(`nightshift config unset downloadMbit; nightshift config set ${setting} 2`, VOLUNTEER)
    await vi.waitFor(async () => expect(await json('status', VOLUNTEER)).toMatchObject({ rules: { [setting]: 2 } }))
    await writeFile(machines.path(setting), randomBytes(3e6))
    const start = performance.now()
    await machines.output(
      `nightshift map --image ${image} --trust open 'gzip <{} >{}.gz' ::: ${setting}; zcmp ${setting}{,.gz}`
    )
    expect(performance.now() - start).toBeGreaterThan(11_000)
  })

  it('does not need a working proxy where there is a direct route', async () => {
    const script = `HTTPS_PROXY=http://127.0.0.1:9 nightshift lend ${invitation}; nightshift down`
    expect(await machines.output(script, { on: 'desktop' })).toContain(': connected')
  })

  it('gets the disk back with lend remove', async () => {
    const kib = async () => Number.parseInt(await machines.output('du -sk .local/share/nightshift', VOLUNTEER))
    expect(await kib()).toBeGreaterThan(1500)
    await machines.output('nightshift lend remove Lab', VOLUNTEER)
    expect(await kib()).toBeLessThan(500)
  })
})
