import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import type { networkInterfaces } from 'node:os'
import { setImmediate } from 'node:timers/promises'
import type { MulticastDNSComponents } from '@libp2p/mdns'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { isOnLocalNetwork, localDiscovery } from '../../../src/network/libp2p/local-discovery.ts'
import { until } from '../support/nodes.ts'
import { announcement, dnsRecord, PTR, TXT } from '../support/wire.ts'

const PEER = '12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA'
const at = (port: number): string => `/ip4/192.168.0.2/tcp/${port}/p2p/${PEER}`
const ROOT = Buffer.of(0)

/** Starts the mDNS service on loopback. `found` collects the ports of discovered peers. */
async function listening(): Promise<{
  found: number[]
  send: (packet: Buffer, to?: string) => void
  heard: unknown[]
  port: number
}> {
  const free = createSocket('udp4').bind(0, '127.0.0.1')
  await once(free, 'listening')
  const { port } = free.address()
  await once(free.close(), 'close')
  const found: number[] = []
  const log = Object.assign(() => undefined, { trace: () => undefined, error: () => undefined })
  const service = localDiscovery(({ multiaddrs }) => found.push(Number(multiaddrs[0]?.getComponents()[1]?.value)), {
    ip: '127.0.0.1',
    port
  })({
    logger: { forComponent: () => log },
    addressManager: { getAddresses: () => [multiaddr(at(1))] }
  } as unknown as MulticastDNSComponents)
  await service.start()
  const sender = createSocket('udp4')
  onTestFinished(async () => {
    sender.close()
    await service.stop()
  })
  // The service receives its own query and its own response.
  const heard: unknown[] = []
  ;(service as unknown as { mdns: NodeJS.EventEmitter }).mdns.on('response', packet => heard.push(packet))
  await until(() => heard.length > 0)
  return { found, send: (packet, to = '127.0.0.1') => sender.send(packet, port, to), heard, port }
}

async function sendFrom(host: number, packet: Buffer, port: number): Promise<void> {
  const sender = createSocket('udp4').bind(0, `127.0.0.${host}`)
  await new Promise(resolve => sender.send(packet, port, '127.0.0.1', resolve))
  await once(sender.close(), 'close')
  await setImmediate()
}

describe('mDNS discovery', () => {
  it.each([
    ['a truncated TXT record that would make the library loop', dnsRecord(ROOT, TXT, Buffer.of(), 1)],
    ['a compression pointer', dnsRecord(Buffer.of(0xc0, 12), TXT, Buffer.of())],
    ['a record of another type', dnsRecord(ROOT, 10, Buffer.of())],
    ['tens of kilobytes', dnsRecord(ROOT, TXT, Buffer.alloc(30_000))]
  ])('drops a packet with %s', async (_, record) => {
    const { found, send } = await listening()
    send(announcement(at(2), record))
    send(announcement(at(3)))
    await until(() => found.includes(3))
    expect(found).toEqual([3])
  })

  it('drops a packet with records embedded in a name', async () => {
    const { send, heard, found } = await listening()
    send(announcement(at(2), dnsRecord(ROOT, PTR, Buffer.concat([ROOT, dnsRecord(ROOT, TXT, Buffer.of(), 1)]))))
    send(announcement(at(3)))
    await until(() => found.includes(3))
    expect(heard).toHaveLength(2)
  })

  it('rate-limits packets per host', async () => {
    const { found, send } = await listening()
    for (let i = 0; i < 100; i++) send(announcement(at(100 + i)))
    await until(() => {
      send(announcement(at(3)))
      return found.includes(3)
    })
    expect(found.length).toBeLessThan(70)
  })

  it.runIf(process.platform === 'linux')(
    'rate-limits bytes globally, since source addresses can be spoofed',
    async () => {
      const clock = vi.spyOn(performance, 'now').mockReturnValue(0)
      onTestFinished(() => clock.mockRestore())
      const { found, send, port } = await listening()
      const long = dnsRecord(ROOT, TXT, Buffer.alloc(15_000, 99))
      for (let host = 100; host < 200; host++) await sendFrom(host, announcement(at(host), long), port)
      clock.mockReturnValue(1000)
      send(announcement(at(3)))
      await until(() => found.includes(3))
      expect(found).toContain(100)
      expect(found.length).toBeLessThan(40)
    }
  )

  it.runIf(process.platform === 'linux')(
    'finds the slowest of a hundred nodes and suppresses duplicates only temporarily',
    async () => {
      const clock = vi.spyOn(performance, 'now').mockReturnValue(0)
      onTestFinished(() => clock.mockRestore())
      const { found, send, port } = await listening()
      for (let question = 0; question < 5; question++)
        for (let host = 100; host < 200; host++) await sendFrom(host, announcement(at(host)), port)
      await sendFrom(200, announcement(at(200)), port)
      await until(() => found.includes(200))
      clock.mockReturnValue(10_000)
      send(announcement(at(100)))
      await until(() => found.at(-1) === 100)
      expect(found).toHaveLength(102)
    }
  )

  it.runIf(process.platform === 'linux')(
    'ignores packets sent to another address, whose source can be spoofed',
    async () => {
      const { found, send } = await listening()
      send(announcement(at(2)), '127.0.0.2')
      send(announcement(at(3)))
      await until(() => found.includes(3))
      expect(found).toEqual([3])
    }
  )

  it('ignores hosts outside the local network', () => {
    const interfaces = (() => ({
      eth0: [{ family: 'IPv4', address: '93.184.216.34', cidr: '93.184.216.34/24' }]
    })) as unknown as typeof networkInterfaces
    const hosts = ['192.168.0.2', '93.184.216.1', '93.184.217.1']
    expect(hosts.map(ip => isOnLocalNetwork(ip, interfaces))).toEqual([true, true, false])
  })
})
