import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { isIPv4 } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { buildConnector } from 'undici'
import { errorMessage } from '../../model/errors.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { deadline } from '../../util/deadline.ts'
import type { Logger } from '../../util/logger.ts'
import { boundedDispatcher } from '../../util/http/http-client.ts'
import { endpointOf, scopeOf } from '../addresses.ts'
import type { OwnAddresses } from '../libp2p/own-addresses.ts'

/** The SSDP multicast endpoint, and how long to wait for responses. */
const SSDP = { address: '239.255.255.250', port: 1900, waitMs: 3_000 } as const
/** Any LAN host can claim to be a router. */
const MAX_ROUTERS = 4
/** Mappings remembered for removal. A fake router can use a new address and a long control URL each time. */
const MAX_MAPPINGS = 32
const REQUEST_TIMEOUT_MS = 5_000
const CLEANUP_TIMEOUT_MS = 1_000
const MAX_RESPONSE_CHARS = 256 * 1024
/** Real routers have a handful; parsing thousands of URLs would take a second. */
const MAX_SERVICES = 64
const LEASE_SECONDS = 3600
const RENEW_INTERVAL_MS = 10 * 60_000
/** UPnP error OnlyPermanentLeasesSupported. */
const PERMANENT_LEASES_ONLY = 'code 725'

interface PortForwardingInit {
  readonly own: Pick<OwnAddresses, 'listening'>
  readonly log: Logger
  /** default: SSDP multicast */
  readonly routers?: { readonly address: string; readonly port: number; readonly waitMs: number }
}

/** A router's port mapping service. */
interface Service {
  readonly type: string
  readonly url: URL
}

/** Maps this node's ports to the same external ports by UPnP. Dial-back then confirms the public address. */
export class PortForwarding {
  readonly #init: PortForwardingInit
  readonly #stop = new AbortController()
  readonly #forwarded = new BoundedMap<string, { readonly service: Service; readonly port: number }>(MAX_MAPPINGS)
  #timer: NodeJS.Timeout | undefined
  #running: Promise<void> | undefined
  /** why the last attempt failed */
  #lastError: string | undefined

  constructor(init: PortForwardingInit) {
    this.#init = init
  }

  start(): void {
    const run = (): void => {
      this.#running = this.#forwardAll()
    }
    this.#timer = setInterval(run, RENEW_INTERVAL_MS).unref()
    run()
  }

  /** Deletes the mappings. */
  async stop(): Promise<void> {
    clearInterval(this.#timer)
    this.#stop.abort(new Error('the node is closing'))
    await this.#running
    const timeout = deadline(CLEANUP_TIMEOUT_MS)
    await Promise.allSettled(
      [...this.#forwarded.values()].map(
        async ({ service, port }) => await soapCall(service, 'DeletePortMapping', mappingKey(port), timeout)
      )
    )
  }

  async #forwardAll(): Promise<void> {
    const { own, log, routers = SSDP } = this.#init
    const { signal } = this.#stop
    try {
      const found = await findRouters(routers, signal)
      const asked = await Promise.allSettled(
        found.map(async description => {
          const service = await serviceAt(description, signal)
          for (const port of portsOf(own)) await this.#forward(service, port)
        })
      )
      if (asked.some(({ status }) => status === 'fulfilled')) this.#lastError = undefined
      else throw asked[0]?.status === 'rejected' ? asked[0].reason : new Error('no router answers')
    } catch (error) {
      const why = errorMessage(error)
      if (signal.aborted || why === this.#lastError) return
      this.#lastError = why
      log.warn({ why, remedy: 'forward it in the settings of the router' }, 'no router forwards the port of this node')
    }
  }

  async #forward(service: Service, port: number): Promise<void> {
    const { signal } = this.#stop
    const client = await addressTowards(service.url.hostname)
    const ask = async (seconds: number): Promise<void> =>
      await soapCall(
        service,
        'AddPortMapping',
        {
          ...mappingKey(port),
          NewInternalPort: port,
          NewInternalClient: client,
          NewEnabled: 1,
          NewPortMappingDescription: 'Nightshift',
          NewLeaseDuration: seconds
        },
        signal
      )
    await ask(LEASE_SECONDS).catch(async (error: unknown) => {
      if (!errorMessage(error).includes(PERMANENT_LEASES_ONLY)) throw error
      await ask(0)
    })
    const key = `${service.url.hostname} ${port}`
    if (!this.#forwarded.has(key))
      this.#init.log.info({ port, router: service.url.hostname }, 'the router forwards a port')
    this.#forwarded.set(key, { service, port })
  }
}

/** Ports listening on private IPv4 addresses. */
function portsOf(own: PortForwardingInit['own']): ReadonlySet<number> {
  const endpoints = own.listening().flatMap(address => endpointOf(address) ?? [])
  return new Set(endpoints.filter(({ ip }) => isIPv4(ip) && scopeOf(ip) === 'private').map(({ port }) => port))
}

function mappingKey(port: number): Readonly<Record<string, string | number>> {
  return { NewRemoteHost: '', NewExternalPort: port, NewProtocol: 'TCP' }
}

/** Discovers router description URLs. Each must point at its sender, to prevent SSRF. */
async function findRouters(
  { address, port, waitMs }: NonNullable<PortForwardingInit['routers']>,
  signal: AbortSignal
): Promise<readonly URL[]> {
  const found = new Map<string, URL>()
  const socket = createSocket('udp4')
  const failed = once(socket, 'error').then(([error]) => Promise.reject(error as Error))
  socket.on('message', (bytes, from) => {
    const url = locationIn(bytes.toString('latin1'), from.address)
    if (url !== undefined && found.size < MAX_ROUTERS) found.set(from.address, url)
  })
  const search = [
    'M-SEARCH * HTTP/1.1',
    `HOST: ${address}:${port}`,
    'MAN: "ssdp:discover"',
    'MX: 2',
    'ST: urn:schemas-upnp-org:device:InternetGatewayDevice:1',
    '\r\n'
  ].join('\r\n')
  try {
    // Send twice in case of packet loss.
    for (let time = 0; time < 2; time++) socket.send(search, port, address)
    await Promise.race([delay(waitMs, undefined, { signal }), failed])
  } finally {
    socket.close()
  }
  return [...found.values()]
}

export function locationIn(response: string, from: string): URL | undefined {
  const location = /^location: *(\S+)/im.exec(response)?.[1] ?? ''
  const url = URL.canParse(location) ? new URL(location) : undefined
  return url?.protocol === 'http:' && url.hostname === from ? url : undefined
}

async function serviceAt(description: URL, signal: AbortSignal): Promise<Service> {
  const service = serviceIn(await textOf(await fetch(description, bounded(signal))), description)
  if (service === undefined) throw new Error(`the router at ${description.hostname} forwards no ports by UPnP`)
  return service
}

export function serviceIn(text: string, description: URL): Service | undefined {
  for (const part of text.split('<service>', 1 + MAX_SERVICES)) {
    const type = /<serviceType>\s*(urn:schemas-upnp-org:service:WAN(?:IP|PPP)Connection:\d)\s*</.exec(part)?.[1]
    const path = /<controlURL>\s*([^<\s]+)/.exec(part)?.[1]?.replaceAll('&amp;', '&')
    if (type === undefined || path === undefined || !URL.canParse(path, description)) continue
    const url = new URL(path, description)
    if (url.protocol === 'http:' && url.hostname === description.hostname) return { type, url }
  }
  return undefined
}

async function soapCall(
  { type, url }: Service,
  action: string,
  values: Readonly<Record<string, string | number>>,
  signal: AbortSignal
): Promise<void> {
  const fields = Object.entries(values).map(([name, value]) => `<${name}>${value}</${name}>`)
  const response = await fetch(url, {
    ...bounded(signal),
    method: 'POST',
    headers: { 'content-type': 'text/xml; charset="utf-8"', soapaction: `"${type}#${action}"` },
    body: `<?xml version="1.0"?>
<s:Envelope xmlns:s="http://schemas.xmlsoap.org/soap/envelope/"
 s:encodingStyle="http://schemas.xmlsoap.org/soap/encoding/">
<s:Body><u:${action} xmlns:u="${type}">${fields.join('')}</u:${action}></s:Body></s:Envelope>`
  })
  const answer = await textOf(response)
  if (response.ok) return
  const [code = response.status, why = 'no reason'] = ['Code', 'Description'].map(
    part => new RegExp(`<error${part}>([^<]{1,200})`).exec(answer)?.[1]
  )
  throw new Error(`the router refuses with code ${code}: ${why}`)
}

function bounded(signal: AbortSignal): RequestInit {
  // A 500 response carries the SOAP fault.
  const isRead = (status: number): boolean => status === 200 || status === 500
  const dispatcher = boundedDispatcher({ pipelining: 0, connect: buildConnector({ allowH2: false }), isRead })
  // With "error", `fetch` loses its abort signal at the next garbage collection.
  const redirect = 'manual'
  // The DOM types have no `dispatcher`.
  return { signal: deadline(REQUEST_TIMEOUT_MS, signal), redirect, ...({ dispatcher } as object) }
}

async function textOf({ body }: Response): Promise<string> {
  const decoder = new TextDecoder()
  let text = ''
  for await (const part of (body ?? []) as AsyncIterable<Uint8Array>) {
    text += decoder.decode(part, { stream: true })
    if (text.length > MAX_RESPONSE_CHARS) throw new Error('the answer of a router is too long')
  }
  return text
}

async function addressTowards(host: string): Promise<string> {
  const socket = createSocket('udp4')
  try {
    socket.connect(1900, host)
    await once(socket, 'connect')
    return socket.address().address
  } finally {
    socket.close()
  }
}
