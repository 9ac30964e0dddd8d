import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { generateKeyPair } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { loadIdentity } from '../../../src/network/identity.ts'
import { AdmissionTickets, guardListener } from '../../../src/network/libp2p/admission-tickets.ts'
import { createNetworkKey } from '../../../src/network/network-key.ts'
import { startNode, tempDir, type TestNode, until } from '../support/nodes.ts'
import { PassThrough } from 'node:stream'

function freezeRateClock(): void {
  const time = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  onTestFinished(() => time.mockRestore())
}

async function silentConnections({ address }: TestNode, count: number): Promise<readonly Socket[]> {
  const sockets: Socket[] = []
  while (sockets.length < count) {
    const socket = connect(Number(/tcp\/(\d+)/.exec(address)?.[1]), '127.0.0.1').on('error', () => undefined)
    onTestFinished(() => void socket.destroy())
    sockets.push(socket.resume())
    await once(socket, 'connect')
  }
  return sockets
}

describe('while an attacker exhausts the connection rate of an address', () => {
  it.each(['open', 'private'])('only an allowlisted peer at that address connects: %s network', async kind => {
    const dataDir = await tempDir()
    const { peerId } = await loadIdentity(dataDir)
    const networkKey = kind === 'open' ? undefined : join(dataDir, 'network.key')
    if (networkKey !== undefined) await createNetworkKey(networkKey)
    const node = await startNode({
      role: 'coordinator',
      profile: 'open',
      networkKey,
      isAllowlisted: peer => peer === peerId
    })
    freezeRateClock()
    await silentConnections(node, 200)
    const other = await startNode({ networkKey, peers: [node.address] })
    await startNode({ dataDir, networkKey, peers: [node.address] })
    await until(() => node.ups.length > 0 && other.transport.unreached().length > 0)
    expect(node.ups.map(({ peer }) => peer)).toEqual([peerId])
  })

  it("a host's silent connections do not evict that of another", async () => {
    const server = createServer(() => undefined)
    guardListener(server, () => false, new AdmissionTickets(await generateKeyPair('Ed25519')))
    const arrive = (remoteAddress: string): PassThrough => {
      const socket = Object.assign(new PassThrough(), { remoteAddress, resetAndDestroy: () => socket.destroy() })
      server.emit('connection', socket)
      return socket
    }
    const other = arrive('11.22.33.1')
    const flood = Array.from({ length: 200 }, () => arrive('11.22.33.2'))
    expect(other.destroyed).toBe(false)
    expect(flood[0]?.destroyed).toBe(true)
  })

  it('connections awaiting a ticket are capped and time out', async () => {
    const node = await startNode({ role: 'coordinator', profile: 'open' })
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
    onTestFinished(() => void vi.useRealTimers())
    const refused = (await silentConnections(node, 200)).slice(10)
    const ended = async (socket: Socket) => socket.closed || (await new Promise(done => socket.once('close', done)))
    await Promise.all(refused.slice(0, -128).map(ended))
    expect(refused.filter(({ closed }) => !closed)).toHaveLength(128)
    vi.advanceTimersByTime(1000)
    await Promise.all(refused.map(ended))
  })
})

describe('a ticket', () => {
  async function node() {
    const key = await generateKeyPair('Ed25519')
    const tickets = new AdmissionTickets(key, () => true)
    const ticketFor = ({ id }: { id: string }, atMs: number): Buffer => Buffer.from(tickets.make(id, atMs) ?? [])
    return { id: peerIdFromPrivateKey(key).toString(), tickets, ticketFor }
  }

  it('is single-use, tamper-proof and bound to its recipient', async () => {
    const [a, b, c] = [await node(), await node(), await node()]
    const ticket = a.ticketFor(b, 1)
    for (const at of ticket.keys())
      expect(b.tickets.take(Buffer.from(ticket.map((byte, i) => (i === at ? byte ^ 2 : byte))))).toBe(false)
    expect([a, c, b, b].map(({ tickets }) => tickets.take(ticket))).toEqual([false, false, true, false])
  })

  it('is rate-limited per peer', async () => {
    const [a, b] = [await node(), await node()]
    freezeRateClock()
    expect([1, 2, 3, 4, 5, 6].filter(atMs => b.tickets.take(a.ticketFor(b, atMs)))).toEqual([1, 2, 3, 4])
  })
})
