import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { syncBuiltinESMExports } from 'node:module'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import timers from 'node:timers/promises'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { PortForwarding } from '../../../src/network/reach/port-forwarding.ts'
import type { Logger } from '../../../src/util/logger.ts'
import { collectGarbage } from '../../support/memory.ts'

const SERVICE = 'urn:schemas-upnp-org:service:WANIPConnection:1'
const DESCRIPTION = `<?xml version="1.0"?><root><device><serviceList>
<service><serviceType>urn:schemas-upnp-org:service:Layer3Forwarding:1</serviceType><controlURL>/l3</controlURL></service>
<service><serviceType>${SERVICE}</serviceType><controlURL>/control?a&amp;b</controlURL></service>
</serviceList></device></root>`

const SEARCH_MS = 500

/** Keeps the search for routers open until the response to it has been read. */
function prolongSearch(asked: Promise<unknown>): void {
  const delay = timers.setTimeout
  const spy = vi.spyOn(timers, 'setTimeout').mockImplementation(async (ms, value, options) => {
    if (ms === SEARCH_MS) {
      await asked
      // One turn to send the response, and one to read it.
      for (let turn = 0; turn < 2; turn++) await timers.setImmediate()
    }
    return await delay(ms, value, options)
  })
  syncBuiltinESMExports()
  onTestFinished(() => {
    spy.mockRestore()
    syncBuiltinESMExports()
  })
}

/** Starts forwarding port 4600 against a fake UPnP router. */
async function begin(
  answer: (request: IncomingMessage, response: ServerResponse) => unknown
): Promise<{ readonly forwarding: PortForwarding; readonly said: { about: object; text: string }[] }> {
  const http = createServer((request, response) => void answer(request, response)).listen(0, '127.0.0.1')
  const udp = createSocket('udp4')
  udp.on('message', (question, { port }) => {
    expect(question.toString()).toMatch(/^M-SEARCH \* HTTP\/1\.1\r\n[^]*InternetGatewayDevice:1\r\n\r\n$/)
    const { port: at } = http.address() as AddressInfo
    for (const place of ['http://192.0.2.1:80/', 'nowhere', `http://127.0.0.1:${at}/root.xml`])
      udp.send(`HTTP/1.1 200 OK\r\nLOCATION: ${place}\r\n\r\n`, port, '127.0.0.1')
  })
  udp.bind(0, '127.0.0.1')
  await Promise.all([once(http, 'listening'), once(udp, 'listening')])
  const said: { about: object; text: string }[] = []
  const say = (about: object, text: string): void => void said.push({ about, text })
  const forwarding = new PortForwarding({
    own: { listening: () => ['/ip4/127.0.0.1/tcp/4600', '/ip4/10.0.0.7/tcp/4600'].map(it => multiaddr(it)) },
    log: { info: say, warn: say } as unknown as Logger,
    routers: { address: '127.0.0.1', port: udp.address().port, waitMs: SEARCH_MS }
  })
  prolongSearch(once(udp, 'message'))
  forwarding.start()
  onTestFinished(async () => {
    await forwarding.stop()
    udp.close()
    http.closeAllConnections()
    http.close()
  })
  return { forwarding, said }
}

describe('UPnP port forwarding', () => {
  it('adds a mapping on start and deletes it on stop', async () => {
    const asked: string[] = []
    const { forwarding, said } = await begin(async (request, response) => {
      if (request.url === '/root.xml') return response.end(DESCRIPTION)
      const body = await text(request)
      const fields = [...body.matchAll(/<New(\w+)>([^<]*)/g)].map(([, name, value]) => `${name}=${value}`)
      asked.push(`${request.url} ${String(request.headers['soapaction'])} ${fields.join(' ')}`)
      // Simulate a router that supports only permanent leases.
      if (!body.includes('Duration>3600')) return response.end('<s:Envelope/>')
      return response.writeHead(500).end('<s:Fault><errorCode>725</errorCode></s:Fault>')
    })
    await vi.waitFor(() => expect(said).toHaveLength(1))
    expect(said[0]).toEqual({ about: { port: 4600, router: '127.0.0.1' }, text: 'the router forwards a port' })
    await forwarding.stop()
    const place = 'RemoteHost= ExternalPort=4600 Protocol=TCP'
    const wish = 'InternalPort=4600 InternalClient=127.0.0.1 Enabled=1 PortMappingDescription=Nightshift'
    expect(asked).toEqual([
      `/control?a&b "${SERVICE}#AddPortMapping" ${place} ${wish} LeaseDuration=3600`,
      `/control?a&b "${SERVICE}#AddPortMapping" ${place} ${wish} LeaseDuration=0`,
      `/control?a&b "${SERVICE}#DeletePortMapping" ${place}`
    ])
  })

  it.each([
    ['that sends an endless response', 'too long', (response: ServerResponse) => void endless(response)],
    [
      'that redirects the node',
      'forwards no ports',
      (response: ServerResponse) => response.writeHead(302, { location: 'http://127.0.0.1:1/' }).end()
    ],
    [
      'that names a thousand services',
      'forwards no ports',
      (response: ServerResponse) =>
        response.end(DESCRIPTION.replace('/control?', '//192.0.2.1/?').repeat(500) + DESCRIPTION)
    ],
    [
      'that names a service by TLS, whose handshake can stall a node',
      'forwards no ports',
      (response: ServerResponse) => response.end(DESCRIPTION.replace('/control?', 'https://127.0.0.1:2/control?'))
    ],
    [
      'that names a service of another machine',
      'forwards no ports',
      (response: ServerResponse) => response.end(DESCRIPTION.replace('/control?', 'http://192.0.2.1/control?'))
    ]
  ])('gives up on a router %s', async (_, why, answer) => {
    const { said } = await begin((_request, response) => answer(response))
    await vi.waitFor(() => expect(said).toHaveLength(1))
    expect(said[0]?.about).toMatchObject({ why: expect.stringContaining(why) as string })
  })

  it.each<[string, (response: ServerResponse) => unknown]>([
    ['does not end', response => response.write('<root>')],
    ['is only announced', response => response.writeProcessing()]
  ])('times out when the response %s, even after garbage collection', async (_, answer) => {
    const { said } = await begin((_request, response) => {
      answer(response)
      // Otherwise a node that is still waiting would never stop.
      onTestFinished(() => void response.destroy())
    })
    const collect = setInterval(collectGarbage, 1000)
    onTestFinished(() => clearInterval(collect))
    await vi.waitFor(() => expect(said).toHaveLength(1))
  })

  it('closes the connection on an endless error response', async () => {
    const open = new Set<ServerResponse>()
    const { said } = await begin((_request, response) => {
      open.add(response.on('close', () => open.delete(response)))
      response.writeHead(421).write('and more')
    })
    await vi.waitFor(() => expect(said).toHaveLength(1))
    await vi.waitFor(() => expect(open.size).toBe(0), 10_000)
  })
})

async function endless(response: ServerResponse): Promise<void> {
  while (!response.destroyed)
    if (!response.write('<service>'.repeat(1000))) await once(response, 'drain').catch(() => 0)
}
