import { multiaddr } from '@multiformats/multiaddr'
import { expect, it } from 'vitest'
import { resolvedRemoteAddress } from '../../../src/network/addresses.ts'
import { DialPolicy } from '../../../src/network/limits/dial-policy.ts'
import { CONFIGURED_DIAL_PRIORITY } from '../../../src/network/libp2p/dial-queue.ts'
import { requireDirectConnections } from '../../../src/network/limits/direct-connections.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { rawPeer } from '../support/raw-peer.ts'

const DIRECT = '/ip4/11.22.33.66/tcp/1'
const RELAYED = `${DIRECT}/p2p/12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN/p2p-circuit`

function coordinator() {
  const all: { status: string }[] = []
  const listening = ['/ip4/10.0.0.2/tcp/4600']
  const node = Object.assign(new EventTarget(), {
    getConnections: () => all.filter(({ status }) => status === 'open'),
    services: { own: { listening: () => listening } }
  })
  const policy = new DialPolicy(false, () => ({ eth: [{ address: '11.22.33.2' }] }) as never)
  const { hostOf } = requireDirectConnections({
    node: node as never,
    policy,
    isAllowlisted: peer => peer === 'own',
    log: createLogger('silent')
  })
  const connect = (address: string, direction = 'inbound', remotePeer = 'stranger') => {
    const abort = (): void => void (detail.status = 'aborted')
    const detail = { remoteAddr: multiaddr(address), remotePeer, direction, status: 'open', abort }
    all.push(detail)
    node.dispatchEvent(new CustomEvent('connection:open', { detail }))
    return detail
  }
  return { connect, listening, policy, hostOf: (connection: object) => hostOf(connection as never) }
}

it('accepts relayed untrusted peers only until the first inbound public connection', () => {
  const { connect } = coordinator()
  const before = connect(RELAYED)
  connect(DIRECT, 'outbound')
  connect('/ip4/10.0.0.3/tcp/1')
  connect('/ip4/11.22.33.2/tcp/1')
  expect(before.status).toBe('open')
  connect(DIRECT).status = 'closed'
  const later = [connect(RELAYED), connect(RELAYED, 'outbound'), connect(RELAYED, 'inbound', 'own')]
  expect([before, ...later].map(({ status }) => status)).toEqual(['aborted', 'aborted', 'aborted', 'open'])
})

it('accepts relayed peers again after the coordinator changes address', () => {
  const { connect, listening } = coordinator()
  connect(DIRECT).status = 'closed'
  listening[0] = '/ip4/192.168.1.2/tcp/4600'
  expect(connect(RELAYED).status).toBe('open')
})

it('does not count a dialled untrusted peer as a separate host', () => {
  const { connect, hostOf } = coordinator()
  const dialled = connect(DIRECT, 'outbound')
  const others = [connect(RELAYED), connect(DIRECT, 'outbound', 'own'), connect('/ip4/10.0.0.3/tcp/1')]
  expect([dialled, ...others].map(hostOf)).toEqual(['relayed', 'relayed', '11.22.33.66', '10.0.0.3'])
  expect([connect(DIRECT), connect(DIRECT, 'outbound')].map(hostOf)).toEqual(['11.22.33.66', '11.22.33.66'])
  expect(dialled.status).toBe('aborted')
})

it('does not count an IPv6 peer as a separate host when listening on IPv4 only', () => {
  const { connect, hostOf, listening, policy } = coordinator()
  const other = '/ip6/2a00:1:2:3::4/tcp/1'
  const isDialled = (address: string): boolean => policy.takeDial(multiaddr(address), performance.now())
  // Behind NAT, the coordinator may need an IPv6 relay.
  expect(isDialled(other)).toBe(true)
  const late = connect(other, 'outbound')
  connect(DIRECT)
  expect([other, DIRECT].map(isDialled)).toEqual([false, true])
  expect([hostOf(late), late.status]).toEqual(['relayed', 'aborted'])
  listening.push('/ip6/2a00:9::2/tcp/4600')
  expect([isDialled(other), hostOf(connect(other, 'outbound'))]).toEqual([true, '2a00:1:2::/48'])
})

it('attributes a worker dialled by DNS name to the resolved host', () => {
  const { connect, hostOf } = coordinator()
  const byName = (peer: string, remoteAddress?: string): string | undefined =>
    hostOf({
      ...connect('/dns4/relay.test/tcp/1', 'outbound', peer),
      maConn: { socket: { remoteAddress, remotePort: 1 } }
    })
  const answers = ['11.22.33.66', '2a00:1:2:3::4', '10.0.0.3', '127.0.0.1', undefined]
  const hosts = ['11.22.33.66', '2a00:1:2::/48', '10.0.0.3', undefined, 'relayed']
  expect(answers.map(ip => byName('own', ip))).toEqual(hosts)
  expect(byName('stranger', '11.22.33.66')).toBe('relayed')
})

it('dials DNS names only when configured and exposes the resolved address', async () => {
  const address = String((await rawPeer()).node.getMultiaddrs()[0])
  const name = multiaddr(address.replace('/ip4/127.0.0.1', '/dns4/localhost'))
  const policy = new DialPolicy(false)
  policy.allow(name)
  const { node } = await rawPeer({ policy })
  await expect(node.dial(name)).rejects.toThrow(/only a name/)
  const asTold = { priority: CONFIGURED_DIAL_PRIORITY, force: true }
  expect(String(resolvedRemoteAddress(await node.dial(name, asTold)))).toBe(address.replace(/\/p2p.*/, ''))
})
