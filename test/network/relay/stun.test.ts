import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import * as fc from 'fast-check'
import { expect, it, onTestFinished } from 'vitest'
import { stunResponse } from '../../../src/network/circuits/stun-server.ts'
import { startNode, until } from '../support/nodes.ts'

const TRANSACTION = 'b7e7a701bc34d686fa87dfae'
const FROM = { address: '192.0.2.1', port: 32_853 }

function request(attributeBytes: number): Buffer {
  const bytes = Buffer.concat([Buffer.from(`000100002112a442${TRANSACTION}`, 'hex'), Buffer.alloc(attributeBytes)])
  bytes.writeUInt16BE(attributeBytes, 2)
  return bytes
}

it('encodes the address as in the IPv4 sample of RFC 5769', () => {
  const expected = `0101000c2112a442${TRANSACTION}002000080001a147e112a643`
  expect(stunResponse(request(20), FROM)?.toString('hex')).toBe(expected)
})

it('never answers with more bytes than it received, nor answers a response', async () => {
  const packets = fc.oneof(fc.uint8Array({ maxLength: 64 }), fc.nat(64).map(request))
  const property = fc.property(packets, packet => {
    const response = stunResponse(Buffer.from(packet), FROM)
    expect(response?.length ?? 0).toBeLessThanOrEqual(packet.length)
    expect(response && stunResponse(response, FROM)).toBeUndefined()
  })
  await fc.assert(property)
})

it('answers only hosts that are connected to the relay', async () => {
  const relay = await startNode({ serveRelay: true, role: 'coordinator' })
  await startNode({ peers: [relay.address] })
  await until(() => relay.ups.length === 1)
  const answered: string[] = []
  const ask = async (from: string): Promise<Socket> => {
    const socket = createSocket('udp4').bind(0, from)
    onTestFinished(() => void socket.close())
    socket.on('message', () => answered.push(from))
    await once(socket, 'listening')
    await new Promise(sent => socket.send(request(20), Number(relay.address.split('/')[4]), '127.0.0.1', sent))
    return socket
  }
  await ask('127.0.0.2')
  await ask('127.0.0.1')
  await until(() => answered.length > 0)
  expect(answered).toEqual(['127.0.0.1'])
})
