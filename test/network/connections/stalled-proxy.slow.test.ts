import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { startNode, until } from '../support/nodes.ts'

/** The dialer exceeds this only with the last handshake message. */
const BEFORE_END_BYTES = 100

// An attacker can advertise its own address for a coordinator and proxy the handshake without a key.
it('a worker redials when a proxy stalls after the handshake', async () => {
  const coordinator = await startNode({ role: 'coordinator' })
  let dials = 0
  const between = createServer(near => {
    const stalls = ++dials === 1
    const far = connect(Number(/\/tcp\/(\d+)/.exec(coordinator.address)?.[1]), '127.0.0.1')
    const passes = (): boolean => !stalls || near.bytesRead <= BEFORE_END_BYTES
    near.on('data', bytes => passes() && far.write(bytes)).on('close', () => far.destroy())
    far.on('data', bytes => passes() && near.write(bytes))
    for (const socket of [near, far]) socket.on('error', () => undefined)
  }).listen(0, '127.0.0.1')
  await once(between, 'listening')
  onTestFinished(() => void between.close())
  const { port } = between.address() as AddressInfo
  const worker = await startNode({ peers: [`/ip4/127.0.0.1/tcp/${port}/p2p/${coordinator.transport.self}`] })
  await until(() => worker.ups.length === 1, 35_000)
  expect(dials).toBe(2)
})
