import { once } from 'node:events'
import { connect, createServer, Socket } from 'node:net'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { startNode, tempDir, until } from './support/nodes.ts'
import { greet, type RawPeer, rawPeer } from './support/raw-peer.ts'

const MIB = 1024 * 1024

/** libp2p's class has this property, its type does not. */
function socketOf({ node }: RawPeer): Socket {
  return (node.getConnections()[0] as unknown as { readonly maConn: { readonly socket: Socket } }).maConn.socket
}

it('a stranger that closes its end and reads no more keeps no socket open', async () => {
  const [a, stranger] = [await rawPeer(), await rawPeer()]
  const { remotePeer } = await stranger.node.dial(a.node.getMultiaddrs())
  await stranger.node.services.ping.ping(remotePeer)
  const [own, other] = [socketOf(a), socketOf(stranger)]
  other.pause()
  // stands for answers that the system has no more room for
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

// the system would keep what it has not sent yet for minutes, up to 4 MiB for each of ten connections a second
it.each(['closes its end', 'breaks the protocol'])('the socket of a stranger that %s is reset', async how => {
  const [a, stranger] = [await startNode({ role: 'coordinator' }), await rawPeer()]
  const stream = await greet(stranger, a)
  await until(() => a.ups.length === 1)
  // it hears nothing from now on, and so resets nothing itself
  const other = socketOf(stranger).removeAllListeners('data').removeAllListeners('end').removeAllListeners('error')
  other.on('error', () => undefined)
  const reset = vi.spyOn(Socket.prototype, 'resetAndDestroy')
  onTestFinished(() => reset.mockRestore())
  if (how === 'closes its end') other.end()
  else stream.send(Buffer.alloc(5, 0xff))
  await until(() => reset.mock.contexts.some(socket => socket !== other), 2000)
  await until(() => a.downs.length === 1)
})

it('a peer behind a Unix socket, which cannot be reset, leaves without an error', async () => {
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
