import { multiaddr } from '@multiformats/multiaddr'
import { Key } from 'interface-datastore'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { DialPolicy } from '../../../src/network/limits/dial-policy.ts'
import { BoundedDatastore } from '../../../src/network/libp2p/peer-records.ts'
import { DhtDiscovery } from '../../../src/network/reach/dht-discovery.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { bareNode } from '../support/bare-node.ts'
import { startNode } from '../support/nodes.ts'

const FOUND = { interval: 50 }
const coordinator = { role: 'coordinator', dht: true } as const

describe('the DHT', () => {
  it('lets a worker discover a second coordinator and find it again after it moves', async () => {
    const bootstrap = await startNode(coordinator)
    const other = await startNode({ ...coordinator, peers: [bootstrap.address] })
    const worker = await startNode({ dht: true, peers: [bootstrap.address] })
    await vi.waitFor(() => {
      expect(worker.ups.map(({ peer }) => peer)).toContain(other.transport.self)
    }, FOUND)
    await other.transport.close()
    await vi.waitFor(() => {
      expect(worker.downs.map(({ peer }) => peer)).toContain(other.transport.self)
    }, FOUND)
    const before = worker.ups.length
    const moved = await startNode({ ...coordinator, peers: [bootstrap.address], dataDir: other.dataDir })
    expect(moved.address).not.toBe(other.address)
    await vi.waitFor(() => {
      expect(worker.ups.slice(before).map(({ peer }) => peer)).toContain(moved.transport.self)
    }, FOUND)
  })

  it('is still searched while an untrusted coordinator keeps reconnecting', async () => {
    const node = await bareNode({ dht: true })
    const seeks = { satisfied: () => true, ask: vi.fn() }
    const rest = { random: { fraction: () => 0 }, log: createLogger('silent'), onFound: () => undefined }
    const directory = new DhtDiscovery({ node, dht: node.services.dht!, seeks, ...rest })
    vi.useFakeTimers()
    onTestFinished(async () => {
      vi.useRealTimers()
      await directory.stop()
    })
    for (let time = 0; time < 5; time++) {
      directory.seekNow()
      vi.advanceTimersByTime(500)
    }
    expect(seeks.ask).toHaveBeenCalledOnce()
  })

  it('evicts the oldest records when full', async () => {
    const store = new BoundedDatastore(3)
    for (const name of ['a', 'b', 'c', 'a', 'd']) await store.put(new Key(name), new Uint8Array([1]))
    const kept = []
    for await (const { key } of store.query({})) kept.push(key.toString())
    expect(kept.sort()).toEqual(['/a', '/c', '/d'])
  })
})

describe('the dial policy', () => {
  const id = '12D3KooWS9DY3ACXcQSqjwvVNAjLvDRY39GZ3duUEjqQzShXYo7J'
  it('blocks private addresses from untrusted peers', () => {
    const policy = new DialPolicy(false)
    for (const address of [
      '/ip4/127.0.0.1/tcp/22',
      '/ip4/10.0.0.1/tcp/80',
      '/ip4/192.168.1.1/tcp/80',
      '/ip4/169.254.169.254/tcp/80',
      '/ip4/0.0.0.0/tcp/80',
      '/ip6/::1/tcp/22',
      '/ip6/fd00::1/tcp/80',
      '/ip6/fe80::1/tcp/80',
      '/ip6/::ffff:127.0.0.1/tcp/22',
      '/ip6/::ffff:7f00:1/tcp/22',
      '/ip6/::ffff:a00:1/tcp/22',
      '/ip6/64:ff9b::a00:1/tcp/22',
      '/ip6/::a00:1/tcp/22',
      '/ip6/ff02::1/tcp/22',
      '/ip4/224.0.0.1/tcp/22',
      '/ip6zone/eth0/ip6/fe80::1/tcp/22',
      '/unix/run%2Fdocker.sock',
      '/dns4/router.home/tcp/80',
      '/dns/localhost/tcp/80',
      `/ip4/10.0.0.1/tcp/80/p2p/${id}/p2p-circuit/p2p/${id}`
    ]) {
      expect([address, policy.mayDial(multiaddr(address))]).toEqual([address, false])
    }
    expect(policy.mayDial(multiaddr('/ip4/11.22.33.44/tcp/4001'))).toBe(true)
    expect(new DialPolicy(true).mayDial(multiaddr('/ip4/127.0.0.1/tcp/22'))).toBe(true)
  })

  it('blocks public addresses of the local network unless configured', () => {
    const own = { family: 'IPv6', netmask: '', mac: '', internal: false, cidr: null } as const
    const policy = new DialPolicy(false, () => ({
      eth0: [
        { ...own, address: '2a00:1:2:3::7', scopeid: 0 },
        { ...own, family: 'IPv4', address: '11.22.33.44' }
      ]
    }))
    const near = ['/ip6/2a00:1:2:3::7/tcp/22', '/ip6/2a00:1:2:3:a:b:c:d/tcp/80', '/ip4/11.22.33.44/tcp/22']
    const far = ['/ip6/2a00:1:2:4::7/tcp/22', '/ip4/11.22.33.45/tcp/22']
    expect([...near, ...far].filter(address => policy.mayDial(multiaddr(address)))).toEqual(far)
    for (const address of near) policy.allow(multiaddr(address))
    expect(near.filter(address => policy.mayDial(multiaddr(address)))).toEqual(near)
  })

  it('allows a configured address on its port only', () => {
    const policy = new DialPolicy(false)
    policy.allow(multiaddr('/ip4/10.0.0.1/tcp/4001'))
    policy.allow(multiaddr('/dns4/Coordinator.home/tcp/4002'))
    policy.allow(multiaddr('/dnsaddr/boot.example.org'))
    const may = ['/ip4/10.0.0.1/tcp/4001', '/dns4/coordinator.home/tcp/4002', '/dns4/a.boot.example.org/tcp/4001']
    const mayNot = [
      '/ip4/10.0.0.1/tcp/80',
      '/ip4/10.9.9.9/tcp/4002',
      '/dns4/coordinator.home/tcp/80',
      '/dns4/evilboot.example.org/tcp/4001',
      '/unix/boot.example.org'
    ]
    expect([...may, ...mayNot].filter(address => policy.mayDial(multiaddr(address)))).toEqual(may)
  })

  it.each(['/ip4/0.0.0.0', '/ip6/::', '/ip6/::ffff:0:0'])('blocks the unspecified address announced as %s', host => {
    const [policy, address] = [new DialPolicy(false), multiaddr(`${host}/tcp/80`)]
    policy.allowAnnounced(address)
    expect(policy.mayDial(address)).toBe(false)
  })

  it('keeps configured addresses under a flood of mDNS announcements', () => {
    const policy = new DialPolicy(false)
    policy.allow(multiaddr('/ip4/10.0.0.1/tcp/4001'))
    for (let i = 0; i < 5000; i++) policy.allowAnnounced(multiaddr(`/ip4/10.0.0.2/tcp/${i + 1}`))
    policy.allowAnnounced(multiaddr('/dns4/router.home/tcp/80'))
    policy.allowAnnounced(multiaddr('/ip4/127.0.0.1/tcp/80'))
    const asked = [
      '/ip4/10.0.0.1/tcp/4001',
      '/ip4/10.0.0.2/tcp/5000',
      '/ip4/10.0.0.2/tcp/1',
      '/dns4/router.home/tcp/80',
      '/ip4/127.0.0.1/tcp/80'
    ]
    expect(asked.map(address => policy.mayDial(multiaddr(address)))).toEqual([true, true, false, false, false])
  })

  it('selects at most eight plain IP or relay addresses', () => {
    const policy = new DialPolicy(false)
    const odd = [
      '/dns4/example.org/tcp/80',
      '/ip4/11.22.33.44/tcp/80/ws',
      '/ip4/11.22.33.44/udp/80/quic-v1',
      '/unix/tmp%2Fx',
      `/ip4/11.22.33.44/tcp/1/p2p/${id}/p2p-circuit/p2p/${id}/p2p-circuit`
    ]
    expect(policy.selectDialable(odd.map(address => multiaddr(address)))).toEqual([])
    expect(
      policy.selectDialable(Array.from({ length: 20 }, (_, i) => multiaddr(`/ip4/11.22.33.44/tcp/${i + 1}`)))
    ).toHaveLength(8)
    expect(policy.selectDialable([multiaddr(`/ip4/11.22.33.44/tcp/1/p2p/${id}/p2p-circuit/p2p/${id}`)])).toHaveLength(1)
  })
})
