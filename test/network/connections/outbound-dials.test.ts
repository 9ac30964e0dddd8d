import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { multiaddr } from '@multiformats/multiaddr'
import { toString } from 'uint8arrays/to-string'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { ConnectionSlots } from '../../../src/network/limits/connection-slots.ts'
import { DialPolicy } from '../../../src/network/limits/dial-policy.ts'
import { CONFIGURED_DIAL_PRIORITY } from '../../../src/network/libp2p/dial-queue.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { rawPeer } from '../support/raw-peer.ts'
import { behindRelay } from '../support/relayed.ts'

const RELAY = '12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN'

const UNTRUSTED_PEERS = Array.from({ length: 200 }, (_, i) => `stranger ${i}`)

/** The peers that remain connected after a node dials these in order. */
function keptOf(
  peers: readonly string[],
  addressOf: (peer: string) => string,
  isWanted: (peer: string) => boolean
): readonly string[] {
  const open: { readonly remotePeer: string; status: string }[] = []
  const node = Object.assign(new EventTarget(), { getConnections: () => open })
  new ConnectionSlots({
    node: node as never,
    isAllowlisted: peer => peer === 'named',
    isKnown: peer => peer === 'known',
    isWanted,
    clock: { now: () => 0 },
    log: createLogger('silent')
  }).start()
  for (const remotePeer of peers) {
    const connection = {
      remotePeer,
      remoteAddr: multiaddr(addressOf(remotePeer)),
      direction: 'outbound',
      status: 'open',
      abort: () => (connection.status = 'aborted')
    }
    open.push(connection)
    node.dispatchEvent(new CustomEvent('connection:open', { detail: connection }))
  }
  return open.filter(({ status }) => status === 'open').map(({ remotePeer }) => remotePeer)
}

it('keeps the required and the most recent outbound connections', () => {
  const needed = ['named', 'known', RELAY, 'wanted']
  const kept = keptOf(
    [...needed, ...UNTRUSTED_PEERS],
    peer => `/ip4/192.88.98.1/tcp/1${peer === 'wanted' ? `/p2p/${RELAY}/p2p-circuit` : ''}`,
    peer => peer === 'wanted'
  )
  expect(kept).toEqual([...needed, ...UNTRUSTED_PEERS.slice(-64)])
})

it('caps outbound connections to discovered coordinators per host', () => {
  const kept = keptOf(
    [...UNTRUSTED_PEERS, 'named', 'known', 'other'],
    peer => `/ip4/192.88.98.${peer === 'other' ? 2 : 1}/tcp/1`,
    () => true
  )
  expect(kept).toEqual([...UNTRUSTED_PEERS.slice(0, 16), 'named', 'known', 'other'])
})

// The address could lead to a connected coordinator, and the new connection would replace the good one.
it('does not dial a relay address without a peer id', async () => {
  const [{ node }, other] = [await rawPeer(), await rawPeer()]
  const place = String(other.node.getMultiaddrs()[0]).replace(/\/p2p\/\w+$/, '')
  await expect(node.dial(multiaddr(`${place}/p2p-circuit/p2p/${RELAY}`))).rejects.toThrow()
  expect(node.getConnections().length).toBe(0)
})

// Likewise, libp2p does not notice that such an id aliases a connected peer.
describe.each([
  ['peer', ''],
  ['relay', `/p2p-circuit/p2p/${RELAY}`]
])('a node dials no %s', (_, rest) => {
  it.each([
    ['is a hash, for which any may answer', () => Buffer.of(0x12, 32, ...new Uint8Array(32))],
    ['has its key written in another way', (key: Uint8Array) => Buffer.of(0, 36, 0x12, 32, ...key, 8, 1)]
  ])('whose id %s', async (_, idOf) => {
    const [{ node }, other] = [await rawPeer(), await rawPeer()]
    const id = toString(idOf(other.node.peerId.publicKey!.raw), 'base58btc')
    const address = multiaddr(String(other.node.getMultiaddrs()[0]).replace(other.peerId, id) + rest)
    await node.dial(address).catch(() => undefined)
    expect(node.getConnections().length).toBe(0)
  })
})

it('does not redial a relayed peer at addresses from untrusted peers', async () => {
  const [{ far, address }, { node }] = [await behindRelay(), await rawPeer()]
  const connection = await node.dial(multiaddr(address))
  await node.peerStore.merge(far.node.peerId, { multiaddrs: far.node.getMultiaddrs() })
  // Dial by id, as the DHT does.
  expect((await node.dial(far.node.peerId)).id).toBe(connection.id)
  await node.services.ping.ping(far.node.peerId)
  // Dial it as another peer's relay.
  await node.dial(multiaddr(`${String(far.node.getMultiaddrs()[0])}/p2p-circuit/p2p/${RELAY}`)).catch(() => undefined)
  expect(node.getConnections(far.node.peerId).length).toBe(1)
})

it('rate-limits relayed dials except to configured peers', async () => {
  const policy = new DialPolicy(true)
  const [{ node }, relay] = [await rawPeer({ policy }), await rawPeer({ serveRelay: true })]
  await relay.node.dial(node.getMultiaddrs())
  await vi.waitFor(() => expect(node.getConnections()).toHaveLength(1))
  const takeDial = vi.spyOn(policy, 'takeDial').mockReturnValue(false)
  const address = multiaddr(`/ip4/192.0.2.1/tcp/1/p2p/${relay.peerId}/p2p-circuit/p2p/${RELAY}`)
  await expect(node.dial(address)).rejects.toThrow('too often')
  // The relay's real address is charged, not the advertised one.
  expect(String(takeDial.mock.lastCall?.[0])).toMatch(/^\/ip4\/127\.0\.0\.1\/.*p2p-circuit/)
  await expect(node.dial(address, { priority: CONFIGURED_DIAL_PRIORITY } as object)).rejects.toThrow('NO_RESERVATION')
})

it('rate-limits dials per host except to configured peers', async () => {
  let dials = 0
  const victim = createServer(socket => {
    dials++
    socket.destroy()
  }).listen(0, '127.0.0.1')
  await once(victim, 'listening')
  onTestFinished(() => void victim.close())
  const address = multiaddr(`/ip4/127.0.0.1/tcp/${(victim.address() as AddressInfo).port}`)
  // Loopback stands in for a public host.
  const policy = Object.assign(new DialPolicy(false), { mayDial: () => true })
  const { node } = await rawPeer({ policy })
  const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  onTestFinished(() => clock.mockRestore())
  for (let i = 0; i < 70; i++) await expect(node.dial(address)).rejects.toThrow()
  expect(dials).toBe(64)
  policy.allow(address)
  // An attacker can advertise the same address with any id, to get this host rate-limited there.
  await expect(node.dial(address.encapsulate(`/p2p/${RELAY}`))).rejects.toThrow()
  expect(dials).toBe(64)
  await expect(node.dial(address, { priority: CONFIGURED_DIAL_PRIORITY } as object)).rejects.toThrow()
  expect(dials).toBe(65)
})
