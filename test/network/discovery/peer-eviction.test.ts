import { generateKeyPair } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey, peerIdFromString } from '@libp2p/peer-id'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished } from 'vitest'
import { peerOf } from '../../../src/network/addresses.ts'
import { Dialer } from '../../../src/network/dialer.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { until } from '../support/nodes.ts'

const newId = async () => peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
const [OPEN, SILENT] = [4001, 9]

/** A dialer whose dials succeed immediately on the open port and hang on any other. */
async function fakeDialer() {
  const [connections, closed] = [[] as object[], [] as string[]]
  const node = Object.assign(new EventTarget(), {
    peerId: await newId(),
    getConnections: () => connections,
    dial: async ([remoteAddr = multiaddr()]: Multiaddr[]) => {
      if (!String(remoteAddr).includes(`/tcp/${OPEN}/`)) return await new Promise(() => undefined)
      const peer = peerOf(remoteAddr) ?? ''
      connections.push({
        remotePeer: peerIdFromString(peer),
        remoteAddr,
        status: 'open',
        abort: () => closed.push(peer)
      })
      return connections.at(-1)
    }
  })
  const log = createLogger('silent')
  const dialer = new Dialer({ node: node as never, clock: { now: () => 0 }, random: { fraction: () => 0 }, log })
  onTestFinished(() => dialer.stop())
  const find = async (ip: string, port: number): Promise<string> => {
    const [id, before] = [await newId(), connections.length]
    dialer.addDiscovered({ id, multiaddrs: [multiaddr(`/ip4/${ip}/tcp/${port}`)] })
    if (port === OPEN) await until(() => connections.length > before)
    return id.toString()
  }
  return { dialer, find, closed }
}

describe('eviction of discovered peers', () => {
  it('keeps connected peers when others are advertised on their host', async () => {
    const { dialer, find, closed } = await fakeDialer()
    const honest = [await find('11.22.33.3', OPEN), await find('11.22.33.3', OPEN)]
    for (let n = 0; n < 600; n++) await find(n % 16 === 0 ? '11.22.33.3' : `11.99.${n >> 8}.${n & 255}`, SILENT)
    expect([closed, honest.filter(peer => dialer.isWanted(peer))]).toEqual([[], honest])
  })

  it('drops the newer candidates of a host before one that is being dialled', async () => {
    const { dialer, find } = await fakeDialer()
    const away = await find('11.22.33.3', SILENT)
    for (let n = 0; n < 600; n++) await find(n % 16 === 0 ? '11.22.33.3' : `11.99.${n >> 8}.${n & 255}`, SILENT)
    expect(dialer.isWanted(away)).toBe(true)
  })

  it('evicts from a dominant host before an unreachable peer of another host', async () => {
    const { dialer, find } = await fakeDialer()
    for (let n = 0; n < 255; n++) await find('11.22.33.66', OPEN)
    await find('11.99.0.1', SILENT)
    expect(dialer.isWanted(await find('11.22.33.3', SILENT))).toBe(true)
  })

  it('closes no connection, since an attacker could list all relay clients', async () => {
    const { find, closed } = await fakeDialer()
    for (let n = 0; n < 257; n++) await find(`11.99.${n >> 8}.${n & 254}`, OPEN)
    expect(closed).toEqual([])
  })
})
