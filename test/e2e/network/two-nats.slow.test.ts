import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { COORDINATOR_PORT, TwoHomes, WENT_DIRECT } from '../../support/two-homes.ts'

const MIB = 1024 * 1024
const CHUNK_MIB = 90

describe.skipIf((await whyNoNetworks()) !== undefined)('two machines behind NAT routers', () => {
  let homes: TwoHomes
  beforeEach(async () => {
    homes = await TwoHomes.make()
  })
  afterEach(async () => await homes.close())

  async function isAdmitted(): Promise<boolean> {
    const { stdout } = await homes.machines.run('nightshift status --output json', { on: 'desktop' })
    return /"admitted": ?true/.test(stdout)
  }

  it('move a large chunk over a direct connection, which needs no relay from then on', async () => {
    await homes.join(await homes.up(`--relay ${await homes.startRelay()}`))
    await homes.waitForWorkerLog(WENT_DIRECT)
    const expected = await homes.makeInput(CHUNK_MIB)
    expect((await homes.hashRemotely()).hash).toBe(expected)
    expect(await homes.relayed()).toBeLessThan(0.05 * CHUNK_MIB * MIB)

    await homes.machines.internet.link('host1', 'down')
    const next = await homes.makeInput(1)
    expect((await homes.hashRemotely()).hash).toBe(next)
    await homes.machines.output('nightshift down', { on: 'desktop' })
    expect(await homes.workerLog()).not.toMatch(/Segmentation|terminate called|Assertion/)
  })

  it('move a large chunk and large command files through the relay when UDP is blocked', async () => {
    await homes.machines.internet.blockUdp('desktop')
    await homes.join(await homes.up(`--relay ${await homes.startRelay()}`))
    const expected = await homes.makeInput(CHUNK_MIB)
    expect((await homes.hashRemotely()).hash).toBe(expected)
    // A transfer that began again after the cut at 64 MiB would cost more.
    const relayed = await homes.relayed()
    expect(relayed).toBeGreaterThan(CHUNK_MIB * MIB)
    expect(relayed).toBeLessThan(1.3 * CHUNK_MIB * MIB)

    await homes.machines.output('mkdir project; head -c 70M input.bin > project/in.bin')
    await homes.machines.output('nightshift map in.bin -- cp {} out.bin && cmp in.bin out.bin', { cwd: 'project' })
    expect(await homes.workerLog()).not.toContain(WENT_DIRECT)
  })

  it('work through the relay on a machine without the native WebRTC library', async () => {
    const code = await homes.up(`--relay ${await homes.startRelay()}`)
    const binaries = '"$(dirname "$(readlink -f "$(command -v nightshift)")")/../../node_modules/@node-datachannel"'
    const withoutBinaries = `bwrap --dev-bind / / --tmpfs "$(realpath ${binaries})"`
    await homes.machines.output(`echo ${code} | ${withoutBinaries} nightshift join -`, { on: 'desktop' })
    await homes.waitForWorkerLog('WebRTC is not available')
    const expected = await homes.makeInput(1)
    expect((await homes.hashRemotely()).hash).toBe(expected)
  })

  it('join through a forwarded port, and follow its new address without leaving', async () => {
    const { machines } = homes
    await machines.internet.forward('laptop', COORDINATOR_PORT)
    await homes.join(await homes.up(`--address ${machines.ipOf('laptop')}:${COORDINATOR_PORT}`))
    await until(isAdmitted)

    await machines.internet.move('laptop', 50)
    const follow = async (ip: string) =>
      await machines.run(`nightshift join --address ${ip}:${COORDINATOR_PORT} --output json`, { on: 'desktop' })
    const wrong = await follow(machines.ipOf('host1'))
    expect(wrong.stdout + wrong.stderr).toContain('NS_E_UNREACHABLE')
    expect((await follow('11.22.33.50')).code).toBe(0)
    await until(isAdmitted)

    // A new code of the same coordinator is accepted too.
    await machines.internet.move('laptop', 51)
    await homes.join(await homes.up(`--address 11.22.33.51:${COORDINATOR_PORT}`))
    await until(isAdmitted)
  })

  it('learn of a relay that is added later, and use it when the public address changes', async () => {
    const { machines } = homes
    await machines.internet.forward('laptop', COORDINATOR_PORT)
    await homes.join(await homes.up(`--address ${machines.ipOf('laptop')}:${COORDINATOR_PORT}`))
    await homes.up(`--relay ${await homes.startRelay()}`)
    const learned = 'grep -q p2p-circuit ~/.local/share/nightshift/worker/coordinator-addresses.json'
    await until(async () => (await machines.run(learned, { on: 'desktop' })).code === 0, 120_000)

    await machines.internet.move('laptop', 50)
    await homes.waitForWorkerLog(WENT_DIRECT)
    const expected = await homes.makeInput(1)
    expect((await homes.hashRemotely()).hash).toBe(expected)
  })
})
