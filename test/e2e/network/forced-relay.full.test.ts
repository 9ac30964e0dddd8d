import { execFileSync } from 'node:child_process'
import { describe, expect, it } from 'vitest'
import { whyNoNetworks } from '../../support/netns.ts'
import { reachRig } from '../../support/reach.ts'

describe.skipIf((await whyNoNetworks()) !== undefined)('a coordinator with an open port', () => {
  const rig = reachRig()

  it('rejects workers relayed by an untrusted peer that reported it unreachable', async () => {
    const { internet, start } = rig()
    await internet.host('coordinator', 2)
    await internet.host('stranger', 66)
    await internet.host('key', 67)
    const rule = (host: string, rest: string): unknown =>
      execFileSync(
        'ip',
        `netns exec ${internet.of(host)} iptables -w -A OUTPUT -d 11.22.33.2 -p tcp ${rest}`.split(' ')
      )
    // Allow the first connection, but block the dial-back.
    rule('stranger', '--syn -m limit --limit 1/hour --limit-burst 1 -j ACCEPT')
    for (const host of ['stranger', 'key']) rule(host, '--syn -j REJECT --reject-with tcp-reset')
    const { peerId, dataDir, log } = await start('coordinator', 'coordinator')
    const relay = await start('worker', 'stranger', ['--relay', '--peer', `/ip4/11.22.33.2/tcp/4001/p2p/${peerId}`])
    await expect.poll(log, { timeout: 60_000 }).toContain('others reach this node through a relay')
    await start('worker', 'key', ['--peer', `/ip4/11.22.33.66/tcp/4001/p2p/${relay.peerId}/p2p-circuit/p2p/${peerId}`])
    await expect.poll(log, { timeout: 30_000 }).toContain('a connection through a relay was closed')
    const api = await internet.api('coordinator', dataDir)
    expect(await api.call('GET', '/v1/computing/status')).toMatchObject({ workers: 1 })
  })
})
