import { expect, it } from 'vitest'
import { StreamReader } from '../../../src/network/stream-io.ts'
import { rawPeer } from '../support/raw-peer.ts'

it('echoes pings on one stream until the dialer closes it', async () => {
  const [listener, dialer] = [await rawPeer(), await rawPeer()]
  const stream = await dialer.node.dialProtocol(listener.node.getMultiaddrs(), '/ipfs/ping/1.0.0')
  const reader = new StreamReader(stream)
  for (const payload of [Buffer.alloc(32, 1), Buffer.alloc(32, 2)]) {
    stream.send(payload)
    expect(Buffer.from(await reader.readExactly(32))).toEqual(payload)
  }
  await stream.close()
  expect(await reader.readSome(1)).toBeUndefined()
})
