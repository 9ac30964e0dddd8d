import { multiaddr } from '@multiformats/multiaddr'
import { expect, it } from 'vitest'
import { ConnectionSlots } from '../../../src/network/limits/connection-slots.ts'
import { createLogger } from '../../../src/util/logger.ts'

/** The connection slots of a node that has a relationship with the peers in `known`. */
function connectionSlots() {
  const all: { status: string }[] = []
  const known = new Set<string>()
  const node = Object.assign(new EventTarget(), { getConnections: () => all })
  new ConnectionSlots({
    node: node as never,
    isAllowlisted: () => false,
    isKnown: peer => known.has(peer),
    isWanted: () => false,
    clock: { now: () => 0 },
    log: createLogger('silent')
  }).start()
  const connect = (peer: string, host: number, direction = 'inbound'): { readonly status: string } => {
    const connection = {
      remotePeer: { toString: () => peer, equals: (other: unknown) => String(other) === peer },
      remoteAddr: multiaddr(`/ip4/192.88.98.${host}/tcp/1`),
      direction,
      status: 'open',
      abort: () => (connection.status = 'aborted')
    }
    all.push(connection)
    node.dispatchEvent(new CustomEvent('connection:open', { detail: connection }))
    return connection
  }
  return { known, connect, count: () => all.filter(({ status }) => status === 'open').length }
}

it('applies the untrusted connection limit to peers that return their lease', () => {
  const { known, connect, count } = connectionSlots()
  const other = connect('other', 3)
  for (let key = 0; key < 400; key++) {
    known.add(`key ${key}`)
    connect(`key ${key}`, 1)
    known.clear()
  }
  // The last peer lost its status after the latest check.
  expect([count(), other.status]).toEqual([300 + 1, 'open'])
})

it('counts outbound connections against the known-peer slots of a subnet', () => {
  const { known, connect, count } = connectionSlots()
  for (let key = 0; key < 300; key++) {
    known.add(`key ${key}`)
    connect(`key ${key}`, 1, key < 128 ? 'outbound' : 'inbound')
  }
  expect(count()).toBe(128 + 16)
})

it('keeps peers of other hosts when hundreds return their leases at once', () => {
  const { known, connect, count } = connectionSlots()
  const other = connect('other', 9)
  for (let key = 0; key < 500; key++) {
    known.add(`key ${key}`)
    connect(`key ${key}`, key % 4)
  }
  known.clear()
  const newest = connect('newest', 8)
  expect([count(), other.status, newest.status]).toEqual([300, 'open', 'open'])
})
