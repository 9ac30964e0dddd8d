import { describe, expect, it } from 'vitest'
import { whyNoNetworks } from '../../support/netns.ts'
import { reachRig } from '../../support/reach.ts'

describe.skipIf((await whyNoNetworks()) !== undefined)('a coordinator behind NAT', () => {
  const rig = reachRig()

  it('does not let an untrusted peer that it dialled verify a relayed worker', async () => {
    const { internet, start, jobs } = rig()
    await internet.host('relay', 2)
    await internet.host('stranger', 66)
    for (const [index, name] of ['home', 'key'].entries()) await internet.hidden(name, 11 + index)
    const relay = await start('worker', 'relay', ['--relay'])
    const dial = ['--peer', `/ip4/11.22.33.2/tcp/4001/p2p/${relay.peerId}`]
    // The coordinator discovers this peer through the DHT.
    await start('worker', 'stranger', ['--relay', ...dial])
    const { dataDir, log } = await start('coordinator', 'home', dial)
    const api = await internet.api('home', dataDir)
    await api.call('PUT', `/v1/computing/machines/${relay.peerId}/dismissed`)
    await expect.poll(log, { timeout: 60_000 }).toContain('others reach this node through a relay')
    await start('worker', 'key', dial)
    await expect
      .poll(async () => (await api.call('GET', '/v1/computing/status')) as unknown, { timeout: 90_000 })
      .toMatchObject({ workers: 3 })
    const id = await jobs.submit(api, 2)
    const job = await api.waitFor(id ?? '', job => job.state === 'STALLED' || job.state === 'COMPLETED', 60_000)
    expect(job.reason?.text).toContain('count as one')
  })
})
