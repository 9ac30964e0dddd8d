import { type AddressInfo, createServer } from 'node:net'
import { multiaddr, type ProtocolCodec, registry } from '@multiformats/multiaddr'
import * as fc from 'fast-check'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { hostNetwork } from '../../../src/network/addresses.ts'
import { serveJsonRequests, sendJsonRequest } from '../../../src/network/json-request.ts'
import { DIAL_BACK, DialBackRate, type DialBackResult, planDials } from '../../../src/network/reach/dial-back.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { startNode, type TestNode, until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'

async function requestDialBack(
  peer: RawPeer,
  of: TestNode,
  addresses: readonly string[]
): Promise<readonly DialBackResult[]> {
  const connection = await peer.node.dial(multiaddr(of.address))
  return (await sendJsonRequest(connection, DIAL_BACK, { addresses: [...addresses] }, deadline(60_000))).results
}

describe('dial-back', () => {
  it('confirms that both ends are reachable', async () => {
    const coordinator = await startNode({ role: 'coordinator' })
    const worker = await startNode({ peers: [coordinator.address] })
    for (const node of [worker, coordinator])
      await vi.waitFor(() => {
        expect(node.transport.reachability().dialable).toBe(true)
      })
    expect(worker.transport.reachability()).toMatchObject({
      checkedAt: expect.any(Number) as number,
      addresses: [
        {
          address: worker.address.replace(/\/p2p\/.*/, ''),
          dialable: true,
          by: coordinator.transport.self,
          reason: expect.stringContaining('answered by this node') as string
        }
      ]
    })
  })

  it('initially reports unknown, or unreachable for a node without listeners', async () => {
    const alone = await startNode()
    expect(alone.transport.reachability()).toEqual({ dialable: 'unknown', addresses: [] })
    const mute = await startNode({ listen: [] })
    await vi.waitFor(() => {
      expect(mute.transport.reachability().dialable).toBe(false)
    })
  })

  it('explains a failed address and stops advertising it', async () => {
    const closed = await unusedPort()
    const coordinator = await startNode({ role: 'coordinator' })
    const worker = await startNode({
      peers: [coordinator.address],
      announce: [`/ip4/127.0.0.1/tcp/${closed}`, '/ip4/10.255.0.1/tcp/4001']
    })
    await vi.waitFor(() => {
      expect(worker.transport.reachability().addresses.length).toBeGreaterThan(2)
    })
    const found = new Map(worker.transport.reachability().addresses.map(known => [known.address, known]))
    expect(found.get(`/ip4/127.0.0.1/tcp/${closed}`)).toMatchObject({
      dialable: false,
      reason: expect.stringContaining('refused') as string
    })
    expect(found.get('/ip4/127.0.0.1/tcp/4001')).toMatchObject({ dialable: false })
    expect(found.get('/ip4/10.255.0.1/tcp/4001')).toMatchObject({
      dialable: 'unknown',
      reason: expect.stringContaining('another IP address') as string
    })
    const asker = await rawPeer()
    await asker.node.dial(multiaddr(worker.address))
    const told = await vi.waitFor(async () => {
      const { addresses } = await asker.node.peerStore.get(
        (await asker.node.dial(multiaddr(worker.address))).remotePeer
      )
      expect(addresses.length).toBeGreaterThan(0)
      return addresses.map(({ multiaddr: address }) => address.toString())
    })
    expect(told).not.toContain(`/ip4/127.0.0.1/tcp/${closed}`)
  })

  it('detects a different peer at an address', async () => {
    const untrusted = await startNode()
    const port = Number(/tcp\/(\d+)/.exec(untrusted.address)?.[1])
    const coordinator = await startNode({ role: 'coordinator' })
    const address = `/ip4/127.0.0.1/tcp/${port}`
    expect(await requestDialBack(await rawPeer(), coordinator, [address])).toEqual([{ address, outcome: 'WRONG_PEER' }])
  })

  it('dials only the source IP of the request', async () => {
    const octet = fc.integer({ min: 0, max: 255 })
    const claim = fc.oneof(
      fc
        .tuple(octet, octet, octet, octet, fc.integer({ min: 0, max: 65_535 }))
        .map(([a, b, c, d, port]) => `/ip4/${a}.${b}.${c}.${d}/tcp/${port}`),
      fc.integer({ min: 1, max: 65_535 }).map(port => `/ip6/::1/tcp/${port}`),
      fc.constant('/dns4/example.org/tcp/80'),
      fc.constant('/unix/tmp/socket'),
      fc.string()
    )
    await fc.assert(
      fc.property(fc.array(claim, { maxLength: 16 }), claims => {
        const { dials } = planDials(claims, '192.0.2.7')
        expect(dials.length).toBeLessThanOrEqual(4)
        for (const dial of dials) expect(dial).toMatch(/^\/ip4\/192\.0\.2\.7\/tcp\/[1-9]\d*$/)
      })
    )
  })

  it('does not probe local ports for a loopback peer, which may be proxied', async () => {
    const node = await startNode({ role: 'coordinator', profile: 'open' })
    const address = `/ip4/127.0.0.1/tcp/${await unusedPort()}`
    expect(await requestDialBack(await rawPeer(), node, [address])).toEqual([{ address, outcome: 'NOT_YOURS' }])
  })

  // Parsing sixteen long addresses costs three times what the stream is charged.
  it('parses no addresses of a rate-limited peer', async () => {
    const [node, peer] = [await startNode({ profile: 'open' }), await rawPeer()]
    for (let i = 0; i < 4; i++) await requestDialBack(peer, node, [])
    const read = vi.spyOn(registry.getProtocol('ip6') as Required<ProtocolCodec>, 'stringToValue')
    onTestFinished(() => read.mockRestore())
    await expect(requestDialBack(peer, node, ['/ip6/2001:db8::7/tcp/1'])).rejects.toThrow()
    expect(read).not.toHaveBeenCalledWith('2001:db8::7')
  })

  it('serves other hosts while one floods it', () => {
    const rate = new DialBackRate(0)
    const admitted = Array.from({ length: 100 }, () => rate.admits('192.0.2.7', 0)).filter(Boolean)
    expect(admitted).toHaveLength(4)
    expect([rate.admits('192.0.2.8', 0), rate.admits('192.0.2.9', 0)]).toEqual([true, true])
    expect(
      Array.from({ length: 20 }, (_, i) => rate.admits(`192.0.2.${i + 10}`, 0)).filter(Boolean),
      'and no more than eight at once of all'
    ).toHaveLength(2)
    expect(rate.admits('192.0.2.29', 1000), 'who was refused has lost nothing').toBe(true)
  })

  it('counts an IPv6 /64 as one host in any notation', () => {
    const rate = new DialBackRate(0)
    const written = [
      '2001:db8:0:7::1',
      '2001:db8::7:0:0:0:1',
      '2001:0DB8:0000:0007:ffff:ffff:ffff:ffff',
      '2001:db8:0:7:1::192.0.2.1',
      '2001:db8::7:5:0:0:2',
      '2001:db8:0:7::'
    ]
    expect(written.filter(ip => rate.admits(ip, 0))).toHaveLength(4)
    expect(
      ['2001:db8:0:8::1', '2001:db8::1', '192.0.2.7'].map(ip => rate.admits(ip, 0)),
      'its neighbours have lost nothing'
    ).toEqual([true, true, true])
    expect(
      new Set(
        ['2001:db8::1', '2001:db8:1::1', '2001:db8:0:1::', '::1', '1::', '::1:0:0:0:0', '192.0.2.7', '192.0.2.8'].map(
          hostNetwork
        )
      ).size
    ).toBe(8)
  })

  it('counts all loopback addresses as one host', () => {
    expect(hostNetwork('127.200.3.4')).toBe(hostNetwork('127.0.0.1'))
  })

  it('accepts at most one new IP per peer, and only with a listening port', async () => {
    const attacker = await rawPeer()
    const forged = [
      '/ip4/198.18.0.1/tcp/PORT',
      '/ip4/11.1.1.1/tcp/PORT',
      '/ip4/12.1.1.1/tcp/PORT',
      '/ip4/198.18.0.1/tcp/22',
      '/dns4/example.org/tcp/PORT',
      'no address',
      '/ip4/198.18.0.1/tcp/PORT/ws'
    ]
    await serveJsonRequests(attacker.node, DIAL_BACK, createLogger('silent'), async ({ addresses }) => {
      const port = /\d+$/.exec(addresses[0] ?? '')?.[0] ?? ''
      return await Promise.resolve({
        results: forged.map(lie => ({ address: lie.replace('PORT', port), outcome: 'DIALED' as const }))
      })
    })
    const node = await startNode({ peers: [attacker.node.getMultiaddrs()[0]?.toString() ?? ''] })
    await vi.waitFor(() => {
      expect(node.transport.reachability().checkedAt).toBeDefined()
    })
    expect(node.transport.reachability().addresses.map(({ address }) => address.replace(/\d+$/, 'PORT'))).toEqual([
      '/ip4/198.18.0.1/tcp/PORT'
    ])
  })

  it('replaces an observed address when the same peer reports another', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
    onTestFinished(() => void vi.useRealTimers())
    const attacker = await rawPeer()
    let [asked, now] = [0, Date.now()]
    await serveJsonRequests(attacker.node, DIAL_BACK, createLogger('silent'), async ({ addresses }) => {
      const address = `/ip4/11.1.1.${++asked}/tcp/${/\d+$/.exec(addresses[0] ?? '')?.[0] ?? ''}`
      return await Promise.resolve({ results: [{ address, outcome: 'DIALED' as const }] })
    })
    const { transport, address } = await startNode({ clock: { now: () => now } })
    const { remotePeer } = await attacker.node.dial(multiaddr(address))
    const forged = (addresses: readonly string[]): string[] => addresses.flatMap(it => /11\.1\.1\.\d+/.exec(it) ?? [])
    for (const ip of ['11.1.1.1', '11.1.1.2']) {
      now += 3_600_000
      vi.advanceTimersByTime(2000)
      await until(() => forged(transport.addresses()).includes(ip))
      expect(forged(transport.addresses())).toEqual([ip])
    }
    const { signedPeerRecord } = await attacker.node.services.identify.identify(await attacker.node.dial(remotePeer))
    expect(forged(signedPeerRecord?.addresses.map(String) ?? [])).toEqual(['11.1.1.2'])
    expect(transport.addresses({ isSure: true })).toEqual([address])
  })

  it.each([
    { second: 'DIALED', dialable: true },
    { second: 'TIMED_OUT', dialable: false }
  ] as const)('tests a failed dial once more, and keeps the outcome $second', async ({ second, dialable }) => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
    onTestFinished(() => void vi.useRealTimers())
    const peer = await rawPeer()
    const start = Date.now()
    const askedAt: number[] = []
    let now = start
    await serveJsonRequests(peer.node, DIAL_BACK, createLogger('silent'), async ({ addresses }) => {
      const outcome = askedAt.push(now - start) === 1 ? 'TIMED_OUT' : second
      return await Promise.resolve({ results: addresses.map(address => ({ address, outcome })) })
    })
    const { transport, address } = await startNode({ clock: { now: () => now } })
    await peer.node.dial(multiaddr(address))
    const checkAfter = async (ms: number): Promise<boolean | 'unknown'> => {
      now = start + ms
      await until(() => {
        vi.advanceTimersByTime(2000)
        return transport.reachability().checkedAt === now
      })
      return transport.reachability().dialable
    }
    expect(await checkAfter(0)).toBe(false)
    expect(await checkAfter(30_000)).toBe(dialable)
    now = start + 600_000
    vi.advanceTimersByTime(2000)
    // a round trip on the same connection, which a request of the node would precede
    await peer.node.services.identify.identify(await peer.node.dial(multiaddr(address)))
    await checkAfter(630_000)
    expect(askedAt).toEqual([0, 30_000, 630_000])
  })

  it('rejects too many addresses and too frequent requests', async () => {
    const node = await startNode({ role: 'coordinator', profile: 'open' })
    const peer = await rawPeer()
    const ports = Array.from({ length: 17 }, (_, i) => `/ip4/127.0.0.1/tcp/${i + 1}`)
    await expect(requestDialBack(peer, node, ports)).rejects.toThrow()
    for (let time = 0; time < 4; time++) expect(await requestDialBack(peer, node, [])).toEqual([])
    await expect(requestDialBack(peer, node, [])).rejects.toThrow()
  })
})

async function unusedPort(): Promise<number> {
  const server = createServer()
  await new Promise<void>(resolve => {
    server.listen(0, '127.0.0.1', resolve)
  })
  const { port } = server.address() as AddressInfo
  await new Promise<void>(resolve => {
    server.close(() => {
      resolve()
    })
  })
  return port
}
