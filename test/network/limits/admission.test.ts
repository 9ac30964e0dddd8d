import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { PeerId } from '@libp2p/interface'
import { peerIdFromPrivateKey, peerIdFromString } from '@libp2p/peer-id'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished } from 'vitest'
import { TokenBucket } from '../../../src/util/limits/rate.ts'
import { publicNetwork, scopeOf, sharedAddress, workerHost } from '../../../src/network/addresses.ts'
import { ConnectionSlots } from '../../../src/network/limits/connection-slots.ts'
import { Dialer } from '../../../src/network/dialer.ts'
import { DialPolicy } from '../../../src/network/limits/dial-policy.ts'
import { hostAt, HostRates, type Share } from '../../../src/network/limits/host-rates.ts'
import { Bans } from '../../../src/network/peer-faults.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { startNode, until } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'

const RELAY = '12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN'

describe('bans', () => {
  it('start after three offences in a short window, and expire', () => {
    let now = 0
    const bans = new Bans({ now: () => now })
    expect([bans.countOffence('p'), bans.countOffence('p'), bans.isBanned('p')]).toEqual([false, false, false])
    now += 11 * 60_000
    expect([
      bans.countOffence('p'),
      bans.countOffence('p'),
      bans.countOffence('p'),
      bans.isBanned('p'),
      bans.isBanned('q')
    ]).toEqual([false, false, true, true, false])
    now += 5 * 60_000
    expect(bans.isBanned('p')).toBe(false)
  })

  it('track a bounded number of peers', () => {
    const bans = new Bans({ now: () => 0 })
    for (let time = 0; time < 3; time++) bans.countOffence('first')
    expect(bans.isBanned('first')).toBe(true)
    for (let peer = 0; peer < 5000; peer++) bans.countOffence(`p${peer}`)
    expect(bans.isBanned('first')).toBe(false)
  })
})

describe('token bucket', () => {
  it('allows a burst, then returns delays according to the rate', () => {
    const bucket = new TokenBucket(100, 50, 0)
    expect([bucket.take(50, 0), bucket.take(10, 0), bucket.take(10, 100), bucket.take(1, 1000)]).toEqual([
      0, 100, 100, 0
    ])
  })
})

describe('the per-host rate limit', () => {
  it('is shared by all addresses of an IPv6 /64', () => {
    const rates = new HostRates({ perSecond: 10, burst: 10 })
    const admits = (ip: string): boolean => rates.of(hostAt(multiaddr(`/ip6/${ip}/tcp/4001`)), 0).tryTake(0)
    expect(Array.from({ length: 100 }, (_, i) => admits(`2001:db8::${i + 1}`)).filter(Boolean)).toHaveLength(10)
    expect(admits('2001:db8:0:1::1')).toBe(true)
  })

  it('is four times as high for a whole /48', () => {
    const rates = new HostRates({ perSecond: 10, burst: 10 })
    const admits = (ip: string): boolean => rates.of(hostAt(multiaddr(`/ip6/${ip}/tcp/4001`)), 0).tryTake(0)
    expect(Array.from({ length: 100 }, (_, i) => admits(`2001:db8:0:${i}::1`)).filter(Boolean)).toHaveLength(40)
    expect(admits('2001:db8:1::1')).toBe(true)
  })

  it('applies per relay to relayed peers', () => {
    const rates = new HostRates({ perSecond: 10, burst: 10 })
    const admits = (relay: string): boolean =>
      rates.of(hostAt(multiaddr(`/ip4/${relay}/tcp/4001/p2p/${RELAY}/p2p-circuit`)), 0).tryTake(0)
    expect(Array.from({ length: 20 }, () => admits('192.0.2.1')).filter(Boolean)).toHaveLength(10)
    expect(admits('192.0.2.2')).toBe(true)
  })

  it('delays heavy connections but not light ones', () => {
    const rates = new HostRates({ perSecond: 3200, burst: 3200 })
    const connect = (port: number): Share => rates.shareAt(multiaddr(`/ip4/192.0.2.7/tcp/${port}`))
    const [heavy, light] = [connect(1), connect(2)]
    const now = performance.now()
    expect([heavy, light, heavy, light].map((it, i) => it.take(i % 2 === 0 ? 3200 : 10, now))).toEqual([
      0,
      0,
      expect.closeTo(1000, -2),
      0
    ])
    // Reconnecting does not reset the debt.
    heavy.end()
    expect(connect(3).take(1, now)).toBeGreaterThan(900)
  })

  it('does not grow with the number of connections', () => {
    const rates = new HostRates({ perSecond: 3200, burst: 3200 })
    const shares = Array.from({ length: 128 }, (_, port) => rates.shareAt(multiaddr(`/ip4/192.0.2.7/tcp/${port}`)))
    const now = performance.now()
    rates.of('192.0.2.7', now).take(32_000, now)
    // Together, four times the rate.
    expect(shares.map(share => share.take(100, now))).toEqual(shares.map(() => expect.closeTo(3000, -2) as number))
    for (const share of shares.slice(1)) share.end()
    expect(shares[0]?.take(100, now)).toBeCloseTo(4000, -2)
  })
})

/**
 * Connects peers from these addresses in order and returns those that keep their slots.
 * @param earlier how many are already connected, having been admitted as known peers
 */
async function admittedAddresses(addresses: readonly Multiaddr[], areKnown = false, earlier = 0): Promise<Multiaddr[]> {
  const open: { readonly remoteAddr: Multiaddr; status: string; readonly remotePeer: PeerId }[] = []
  const node = Object.assign(new EventTarget(), { getConnections: () => open })
  const places = new ConnectionSlots({
    node: node as never,
    isAllowlisted: () => false,
    isKnown: () => areKnown,
    isWanted: () => false,
    clock: { now: () => 0 },
    log: createLogger('silent')
  })
  places.start()
  for (const remoteAddr of addresses) {
    const connection = {
      remoteAddr,
      remotePeer: peerIdFromPrivateKey(await generateKeyPair('Ed25519')),
      direction: 'inbound',
      status: 'open',
      abort: () => (connection.status = 'aborted')
    }
    open.push(connection)
    if (open.length > earlier) node.dispatchEvent(new CustomEvent('connection:open', { detail: connection }))
  }
  return open.filter(({ status }) => status === 'open').map(({ remoteAddr }) => remoteAddr)
}

describe('address grouping', () => {
  const networks = Array.from({ length: 100 }, (_, i) => multiaddr(`/ip6/2a00:1:2:${i}::1/tcp/4001`))

  it('counts an IPv6 /48 as one network', () => {
    expect(new Set(networks.map(publicNetwork)).size).toBe(1)
    expect(publicNetwork(multiaddr('/ip6/2a00:1:3::1/tcp/4001'))).not.toBe(
      publicNetwork(multiaddr(String(networks[0])))
    )
  })

  it('marks relayed and private addresses as shared', () => {
    const relay = '/p2p/12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN/p2p-circuit'
    const [direct, relayed, inside] = ['/ip4/8.8.8.8/tcp/1', `/ip4/8.8.8.8/tcp/1${relay}`, '/ip4/10.0.0.1/tcp/1'].map(
      address => sharedAddress(multiaddr(address))
    )
    expect([direct, relayed, inside]).toEqual([undefined, 'shared 8.8.8.8', 'shared 10.0.0.1'])
  })

  it('marks DNS addresses as shared', () => {
    const relay = '/p2p/12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN/p2p-circuit'
    for (const address of ['/dns4/Example.org/tcp/1', `/dns/example.org/tcp/1${relay}`])
      expect(sharedAddress(multiaddr(address))).toBe('shared example.org')
  })

  it('caps the connections of one IPv6 /48', async () => {
    expect(await admittedAddresses(networks)).toHaveLength(64)
  })
})

describe('a host with many known peers', () => {
  it('leaves slots for others', async () => {
    const host = multiaddr('/ip4/192.88.98.1/tcp/4001')
    expect(
      await admittedAddresses(
        Array.from({ length: 200 }, () => host),
        true
      )
    ).toHaveLength(128 + 16)
  })

  it('leaves slots for others after its peers lose their status', async () => {
    const hosts = [1, 2, 3].flatMap(i => Array<Multiaddr>(128).fill(multiaddr(`/ip4/192.88.98.${i}/tcp/4001`)))
    const newcomer = multiaddr('/ip4/192.88.97.1/tcp/4001')
    expect(await admittedAddresses([...hosts, newcomer], false, hosts.length)).toContain(newcomer)
  })
})

describe('a Sybil attack from twenty hosts', () => {
  it('leaves slots for others', async () => {
    const hosts = Array.from({ length: 20 }, (_, i) => multiaddr(`/ip4/192.88.98.${i}/tcp/4001`))
    const others = Array.from({ length: 50 }, (_, i) => multiaddr(`/ip4/192.88.97.${i}/tcp/4001`))
    const kept = await admittedAddresses([...Array.from({ length: 16 }, () => hosts).flat(), ...others])
    expect(kept).toHaveLength(300)
    expect(others.filter(other => !kept.includes(other))).toEqual([])
  })
})

describe('a new connection', () => {
  it('does not reparse the addresses of existing connections', async () => {
    let looks = 0
    const addresses = Array.from({ length: 60 }, (_, i) => {
      const address = multiaddr(`/ip4/192.88.98.${i}/tcp/4001`)
      const getComponents = (): ReturnType<Multiaddr['getComponents']> => {
        looks++
        return address.getComponents()
      }
      return Object.assign(Object.create(address) as Multiaddr, { getComponents })
    })
    expect(await admittedAddresses(addresses)).toHaveLength(60)
    expect(looks).toBeLessThan(10 * 60)
  })
})

describe('a relay with many untrusted peers', () => {
  it('leaves slots for peers of other relays', async () => {
    const [hostile, other] = ['192.0.2.1', '192.0.2.2'].map(ip =>
      multiaddr(`/ip4/${ip}/tcp/4001/p2p/${RELAY}/p2p-circuit`)
    ) as [Multiaddr, Multiaddr]
    const kept = await admittedAddresses([...Array.from({ length: 60 }, () => hostile), other])
    expect([kept.length, kept.includes(other)]).toEqual([41, true])
  })
})

describe('dialer', () => {
  it('dials a discovered peer and can forget it', async () => {
    const a = await startNode()
    const { node } = await rawPeer()
    const dialer = new Dialer({
      node,
      clock: { now: () => 0 },
      random: { fraction: () => 0 },
      log: { debug() {}, info() {}, warn() {}, error() {} }
    })
    const seen = { id: peerIdFromString(a.transport.self), multiaddrs: [multiaddr(a.address)] }
    dialer.start([])
    dialer.addDiscovered(seen)
    await until(() => node.getConnections().length === 1)
    expect([dialer.forget(a.transport.self), dialer.forget(a.transport.self)]).toEqual([true, false])
    dialer.stop()
  })

  it('reaches a configured address despite bogus discovered ones', async () => {
    const a = await startNode()
    const { node } = await rawPeer()
    const silent = createServer().listen(0)
    await once(silent, 'listening')
    onTestFinished(() => void silent.close())
    const { port } = silent.address() as AddressInfo
    const log = { debug() {}, info() {}, warn() {}, error() {} } as never
    const dialer = new Dialer({ node, clock: { now: () => 0 }, random: { fraction: () => 0 }, log })
    onTestFinished(() => {
      dialer.stop()
    })
    dialer.start([multiaddr(a.address)])
    const multiaddrs = Array.from({ length: 8 }, (_, i) => multiaddr(`/ip4/127.0.0.${i + 1}/tcp/${port}`))
    dialer.addDiscovered({ id: peerIdFromString(a.transport.self), multiaddrs })
    await until(() => node.getConnections().length === 1, 8000)
  })

  it('reaches a configured peer that is also advertised as a relay at an unresponsive address', async () => {
    const a = await startNode()
    const { node } = await rawPeer()
    const silent = createServer().listen(0, '127.0.0.1')
    await once(silent, 'listening')
    onTestFinished(() => void silent.close())
    const { port } = silent.address() as AddressInfo
    const log = createLogger('silent')
    const dialer = new Dialer({ node, clock: { now: () => 0 }, random: { fraction: () => 0 }, log })
    onTestFinished(() => dialer.stop())
    const through = multiaddr(`/ip4/127.0.0.1/tcp/${port}/p2p/${a.transport.self}/p2p-circuit`)
    dialer.addDiscovered({ id: peerIdFromString(RELAY), multiaddrs: [through] })
    await once(silent, 'connection')
    dialer.start([multiaddr(a.address)])
    await until(() => node.getConnections().length === 1, 8000)
  })

  it.each(['', `/p2p/${RELAY}/p2p-circuit`])(
    'ignores a discovered address with a different peer id: %j',
    async through => {
      const [away, other] = [await generateKeyPair('Ed25519'), await generateKeyPair('Ed25519')].map(
        peerIdFromPrivateKey
      )
      const dialed: string[] = []
      const node = Object.assign(new EventTarget(), {
        peerId: peerIdFromString(RELAY),
        getConnections: () => [],
        dial: async (addresses: Multiaddr[]) => {
          dialed.push(...addresses.map(String))
          return await Promise.reject(new Error('it is away'))
        }
      })
      const log = { debug() {}, info() {}, warn() {}, error() {} } as never
      const dialer = new Dialer({ node: node as never, clock: { now: () => 0 }, random: { fraction: () => 0 }, log })
      onTestFinished(() => dialer.stop())
      const at = (port: number, peer = ''): string => `/ip4/192.88.98.1/tcp/${port}${through}${peer && `/p2p/${peer}`}`
      dialer.start([multiaddr(at(1, String(away)))])
      dialer.addDiscovered({ id: away!, multiaddrs: [multiaddr(at(2, String(other))), multiaddr(at(3))] })
      await until(() => dialed.length >= 3)
      expect(new Set(dialed)).toEqual(new Set([at(1, String(away)), at(3, String(away))]))
    }
  )

  it('does not flood a host that many advertised peers point to', async () => {
    let dials = 0
    const victim = createServer(socket => {
      dials++
      socket.destroy()
    }).listen(0, '127.0.0.1')
    await once(victim, 'listening')
    onTestFinished(() => void victim.close())
    const { node } = await rawPeer()
    let givenUp = 0
    const debug = (_: unknown, text: string): void => {
      if (text.includes('dropping a discovered peer')) givenUp++
    }
    const log = { debug, info() {}, warn() {}, error() {} } as never
    const dialer = new Dialer({ node, clock: { now: () => 0 }, random: { fraction: () => 0 }, log })
    onTestFinished(() => {
      dialer.stop()
    })
    dialer.start([])
    const address = multiaddr(`/ip4/127.0.0.1/tcp/${(victim.address() as AddressInfo).port}`)
    for (let n = 0; n < 40; n++)
      dialer.addDiscovered({
        id: peerIdFromPrivateKey(await generateKeyPair('Ed25519')),
        multiaddrs: [address, address]
      })
    await until(() => givenUp >= 4)
    expect([givenUp, dials]).toEqual([4, 12])
  })

  it('dials peers of other hosts when one host has hundreds', async () => {
    const dialed: string[] = []
    const node = Object.assign(new EventTarget(), {
      peerId: peerIdFromPrivateKey(await generateKeyPair('Ed25519')),
      getConnections: () => [],
      dial: async ([address]: Multiaddr[]) => {
        dialed.push(String(address))
        const peer = address?.getComponents().at(-1)?.value ?? ''
        return await Promise.resolve({ remotePeer: peerIdFromString(peer), remoteAddr: address, status: 'open' })
      }
    })
    const log = { debug() {}, info() {}, warn() {}, error() {} } as never
    const dialer = new Dialer({ node: node as never, clock: { now: () => 0 }, random: { fraction: () => 0 }, log })
    onTestFinished(() => {
      dialer.stop()
    })
    const add = async (ip: string): Promise<void> => {
      const before = dialed.length
      const id = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
      dialer.addDiscovered({ id, multiaddrs: [multiaddr(`/ip4/${ip}/tcp/4001`)] })
      await until(() => dialed.length === before + 1)
    }
    for (let n = 0; n < 256; n++) await add('192.88.98.1')
    await add('192.88.98.2')
    expect(dialed.at(-1)).toContain('192.88.98.2')
  })

  it('reports an invalid configured address', async () => {
    await expect(startNode({ peers: ['127.0.0.1:4001'] })).rejects.toMatchObject({
      code: 'NS_E_CONFIG',
      message: expect.stringContaining('127.0.0.1:4001')
    })
  })

  it('reports a listen address in use', async () => {
    const a = await startNode()
    await expect(startNode({ listen: [a.address.replace(/\/p2p\/.*/, '')] })).rejects.toMatchObject({
      code: 'NS_E_CONFIG'
    })
  })
})

it('counts all relayed workers as one host, and LAN workers by address', () => {
  const relayed = (ip: string): string =>
    `/ip4/${ip}/tcp/1/p2p/12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN/p2p-circuit`
  const direct = ['11.22.33.44', '10.0.0.2', '127.0.0.1'].map(ip => `/ip4/${ip}/tcp/1`)
  const hosts = [relayed('11.22.33.44'), relayed('11.22.33.45'), ...direct].map(text => workerHost(multiaddr(text)))
  expect(hosts).toEqual(['relayed', 'relayed', '11.22.33.44', '10.0.0.2', undefined])
})

it.each([
  ['6to4', '2002:b16:212c::1'],
  ['6to4', '2002:b16:212c:9:8:7:6:5'],
  ['Teredo', '2001:0:4136:e378:8000:63bf:f4e9:ded3'],
  ['Teredo', '2001::8000:1:f4e9:ded3']
])('maps the %s address %s to its IPv4 host', (_, ip) => {
  const address = multiaddr(`/ip6/${ip}/tcp/1`)
  expect([workerHost(address), publicNetwork(address), hostAt(address)]).toEqual(Array(3).fill('11.22.33.44'))
  expect(new DialPolicy(false).mayDial(address)).toBe(true)
})

it.each(['2002:7f00:1::1', '2002:a00:2::1', '2001:0:4136:e378:8000:63bf:f5ff:fffd'])(
  'treats %s as private because it embeds a private IPv4 address',
  ip => expect(scopeOf(ip)).toBe('private')
)
