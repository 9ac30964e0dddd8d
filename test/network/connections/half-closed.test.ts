import { once } from 'node:events'
import { connect, createServer, Socket } from 'node:net'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { startNode, tempDir, until } from '../support/nodes.ts'
import { greet, type RawPeer, rawPeer } from '../support/raw-peer.ts'

const MIB = 1024 * 1024

/** libp2p internals that its types omit. */
function socketOf({ node }: RawPeer): Socket {
  return (node.getConnections()[0] as unknown as { readonly maConn: { readonly socket: Socket } }).maConn.socket
}

it('destroys the socket of a peer that half-closes and stops reading', async () => {
  const [a, stranger] = [await rawPeer(), await rawPeer()]
  const { remotePeer } = await stranger.node.dial(a.node.getMultiaddrs())
  await stranger.node.services.ping.ping(remotePeer)
  const [own, other] = [socketOf(a), socketOf(stranger)]
  other.pause()
  // Simulates responses that overflow the kernel send buffer.
  own.write(Buffer.alloc(32 * MIB))
  other.end()
  try {
    await until(() => own.destroyed, 2000)
    expect(a.node.getConnections()).toEqual([])
  } finally {
    own.destroy()
    other.destroy()
  }
})

// Otherwise the kernel keeps unsent data for minutes: up to 4 MiB for each of ten connections per second.
it.each(['closes its end', 'breaks the protocol'])('resets the socket of an untrusted peer that %s', async how => {
  const [a, stranger] = [await startNode({ role: 'coordinator' }), await rawPeer()]
  const stream = await greet(stranger, a)
  await until(() => a.ups.length === 1)
  // Without listeners, the peer cannot reset the socket itself.
  const other = socketOf(stranger).removeAllListeners('data').removeAllListeners('end').removeAllListeners('error')
  other.on('error', () => undefined)
  const reset = vi.spyOn(Socket.prototype, 'resetAndDestroy')
  onTestFinished(() => reset.mockRestore())
  if (how === 'closes its end') other.end()
  else stream.send(Buffer.alloc(5, 0xff))
  await until(() => reset.mock.contexts.some(socket => socket !== other), 2000)
  await until(() => a.downs.length === 1)
})

it('disconnects cleanly on a Unix socket, which cannot be reset', async () => {
  const [a, path] = [await startNode({ role: 'coordinator' }), join(await tempDir(), 's')]
  const tunnel = createServer(from => {
    const to = connect(Number(a.address.split('/')[4]), '127.0.0.1')
    from.pipe(to).pipe(from)
    for (const end of [from, to]) end.on('error', () => undefined)
  })
  onTestFinished(() => void tunnel.close())
  await once(tunnel.listen(path), 'listening')
  const came = once(tunnel, 'connection') as Promise<[Socket]>
  const b = await startNode({ peers: [`/unix/${encodeURIComponent(path)}`] })
  await until(() => b.ups.length === 1)
  const [near] = await came
  near.end()
  await until(() => b.downs.length === 1)
})
