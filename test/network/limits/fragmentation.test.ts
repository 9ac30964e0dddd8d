import type { MessageStream } from '@libp2p/interface'
import { multiaddrConnectionPair } from '@libp2p/utils'
import type { Uint8ArrayList } from 'uint8arraylist'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { HostRates } from '../../../src/network/limits/host-rates.ts'
import { encryption } from '../../../src/network/libp2p/negotiation-limits.ts'
import { yamuxOf, yamuxHeader, sendEncrypted } from '../support/carrier.ts'
import { until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'

const BYTES = 3000

/** Reads a libp2p decoder buffer that its types omit. */
function decoderBuffer(by: object): Uint8ArrayList {
  return (by as { readonly decoder: { readonly buffer: Uint8ArrayList } }).decoder.buffer
}

/** The raw stream below a peer's encryption. */
function rawStream(peer: RawPeer): MessageStream & { onData: (data: Uint8Array) => void } {
  return (yamuxOf(peer).maConn as unknown as { readonly stream: ReturnType<typeof rawStream> }).stream
}

async function connected(): Promise<{ a: RawPeer; stranger: RawPeer }> {
  const [a, stranger] = [await rawPeer(), await rawPeer()]
  const connection = await stranger.node.dial(a.node.getMultiaddrs())
  await stranger.node.services.ping.ping(connection.remotePeer)
  // Mute the muxer: the test writes raw frames.
  Object.assign(yamuxOf(stranger), { send: () => true })
  await until(() => a.node.getConnections().length === 1)
  return { a, stranger }
}

describe('single bytes are coalesced', () => {
  it('in an incomplete frame', async () => {
    const { a, stranger } = await connected()
    yamuxOf(stranger).maConn.send(yamuxHeader(1001, 2 ** 22))
    sendEncrypted(stranger, Buffer.of(7), BYTES)
    const frame = decoderBuffer(yamuxOf(a))
    await until(() => frame.length === 12 + BYTES)
    expect([...frame].length).toBeLessThan(BYTES / 10)
    expect(Buffer.from(frame.slice(12))).toEqual(Buffer.alloc(BYTES, 7))
  })

  it('in an incomplete packet', async () => {
    const { a } = await connected()
    for (let i = 0; i < BYTES; i++) rawStream(a).onData(Uint8Array.of(0xff))
    const packet = decoderBuffer(yamuxOf(a).maConn)
    expect(packet.length).toBe(BYTES)
    expect([...packet].length).toBeLessThan(BYTES / 10)
  })
})

describe('single bytes cannot exhaust the CPU', () => {
  it('in a handshake', async () => {
    const [, inside] = multiaddrConnectionPair({ delay: 0 })
    await encryption()
      .connectionProtector?.({} as never)
      .protect(inside)
    const receiver = inside as unknown as ReturnType<typeof rawStream>
    receiver.onData(Buffer.from('\u0013/multistream/1.0.0\n\u0007/noise\n'))
    expect(inside.status).toBe('open')
    for (let i = 0; i < BYTES; i++) receiver.onData(Uint8Array.of(0xff))
    expect(inside.status).toBe('aborted')
  })

  it('in a packet', async () => {
    const take = vi.fn(() => 0)
    const shares = vi.spyOn(HostRates.prototype, 'shareAt').mockReturnValue({ take, end: () => undefined })
    onTestFinished(() => shares.mockRestore())
    const { a } = await connected()
    take.mockClear()
    for (let i = 0; i <= BYTES; i++) rawStream(a).onData(Uint8Array.of(0xff))
    expect(take.mock.calls.length).toBeGreaterThanOrEqual(BYTES)
  })
})

it('releases a partial frame when its connection closes', async () => {
  const { a, stranger } = await connected()
  yamuxOf(stranger).maConn.send(Buffer.concat([yamuxHeader(1001, 2 ** 22), Buffer.alloc(BYTES)]))
  const frame = decoderBuffer(yamuxOf(a))
  await until(() => frame.length === 12 + BYTES)
  stranger.node.getConnections()[0]!.abort(new Error('gone'))
  await until(() => a.node.getConnections().length === 0)
  expect(frame.length).toBe(0)
})
