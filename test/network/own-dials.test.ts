import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { multiaddr } from '@multiformats/multiaddr'
import { toString } from 'uint8arrays/to-string'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { ConnectionPlaces } from '../../src/network/limits/connection-places.ts'
import { DialPolicy } from '../../src/network/limits/dial-policy.ts'
import { TOLD } from '../../src/network/libp2p/dial-queue.ts'
import { createLogger } from '../../src/util/logger.ts'
import { rawPeer } from './support/raw-peer.ts'
import { behindRelay } from './support/relayed.ts'

const RELAY = '12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN'

const STRANGERS = Array.from({ length: 200 }, (_, i) => `stranger ${i}`)

/** The peers that stay connected when a node has dialled these, one after the other. */
function keptOf(
  peers: readonly string[],
  addressOf: (peer: string) => string,
  isWanted: (peer: string) => boolean
): readonly string[] {
  const open: { readonly remotePeer: string; status: string }[] = []
  const node = Object.assign(new EventTarget(), { getConnections: () => open })
  new ConnectionPlaces({
    node: node as never,
    isNamed: peer => peer === 'named',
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

it('a node that strangers lead to many peers keeps the latest, and those that it needs', () => {
  const needed = ['named', 'known', RELAY, 'wanted']
  const kept = keptOf(
    [...needed, ...STRANGERS],
    peer => `/ip4/192.88.98.1/tcp/1${peer === 'wanted' ? `/p2p/${RELAY}/p2p-circuit` : ''}`,
    peer => peer === 'wanted'
  )
  expect(kept).toEqual([...needed, ...STRANGERS.slice(-64)])
})

it('a node that finds hundreds of coordinators on one host stays with the first few, and with those of others', () => {
  const kept = keptOf(
    [...STRANGERS, 'named', 'known', 'other'],
    peer => `/ip4/192.88.98.${peer === 'other' ? 2 : 1}/tcp/1`,
    () => true
  )
  expect(kept).toEqual([...STRANGERS.slice(0, 16), 'named', 'known', 'other'])
})

// it could lead to a coordinator that is connected, and the newer connection would take the place of the good one
it('a node dials no relay whose address does not say who it is', async () => {
  const [{ node }, other] = [await rawPeer(), await rawPeer()]
  const place = String(other.node.getMultiaddrs()[0]).replace(/\/p2p\/\w+$/, '')
  await expect(node.dial(multiaddr(`${place}/p2p-circuit/p2p/${RELAY}`))).rejects.toThrow()
  expect(node.getConnections().length).toBe(0)
})

// the same: libp2p does not see that such an id leads to a peer that is connected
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

it('a node does not dial a peer again that it has through a relay, wherever strangers say that it is', async () => {
  const [{ far, address }, { node }] = [await behindRelay(), await rawPeer()]
  const connection = await node.dial(multiaddr(address))
  await node.peerStore.merge(far.node.peerId, { multiaddrs: far.node.getMultiaddrs() })
  // as the DHT does
  expect((await node.dial(far.node.peerId)).id).toBe(connection.id)
  await node.services.ping.ping(far.node.peerId)
  // nor as the relay of another
  await node.dial(multiaddr(`${String(far.node.getMultiaddrs()[0])}/p2p-circuit/p2p/${RELAY}`)).catch(() => undefined)
  expect(node.getConnections(far.node.peerId).length).toBe(1)
})

it('a node counts its dials through a relay, but for those that its owner named', async () => {
  const policy = new DialPolicy(true)
  const [{ node }, relay] = [await rawPeer({ policy }), await rawPeer({ serveRelay: true })]
  await relay.node.dial(node.getMultiaddrs())
  await vi.waitFor(() => expect(node.getConnections()).toHaveLength(1))
  const takeDial = vi.spyOn(policy, 'takeDial').mockReturnValue(false)
  const address = multiaddr(`/ip4/192.0.2.1/tcp/1/p2p/${relay.peerId}/p2p-circuit/p2p/${RELAY}`)
  await expect(node.dial(address)).rejects.toThrow('too often')
  // where the relay is, not where a stranger says
  expect(String(takeDial.mock.lastCall?.[0])).toMatch(/^\/ip4\/127\.0\.0\.1\/.*p2p-circuit/)
  await expect(node.dial(address, { priority: TOLD } as object)).rejects.toThrow('NO_RESERVATION')
})

it('no part of a node floods a host with dials, but what its owner named is always dialled', async () => {
  let dials = 0
  const victim = createServer(socket => {
    dials++
    socket.destroy()
  }).listen(0, '127.0.0.1')
  await once(victim, 'listening')
  onTestFinished(() => void victim.close())
  const address = multiaddr(`/ip4/127.0.0.1/tcp/${(victim.address() as AddressInfo).port}`)
  // this machine stands for a public host
  const policy = Object.assign(new DialPolicy(false), { mayDial: () => true })
  const { node } = await rawPeer({ policy })
  const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  onTestFinished(() => clock.mockRestore())
  for (let i = 0; i < 70; i++) await expect(node.dial(address)).rejects.toThrow()
  expect(dials).toBe(64)
  policy.allow(address)
  // strangers can name it too, with any id: its node would soon refuse all dials of this host
  await expect(node.dial(address.encapsulate(`/p2p/${RELAY}`))).rejects.toThrow()
  expect(dials).toBe(64)
  await expect(node.dial(address, { priority: TOLD } as object)).rejects.toThrow()
  expect(dials).toBe(65)
})
