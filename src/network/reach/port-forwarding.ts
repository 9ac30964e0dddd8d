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

/** Where routers hear questions, and how long they may take to answer. */
const EVERY_ROUTER = { address: '239.255.255.250', port: 1900, waitMs: 3_000 } as const
/** Any machine of the local network can say that it is a router. */
const MOST_ROUTERS = 4
/** Ports that are taken back at the end. A false router can have another address each time, and a long one for this. */
const MOST_FORWARDED = 32
const ANSWER_MS = 5_000
const GOODBYE_MS = 1_000
const MOST_CHARS = 256 * 1024
/** A router has a handful. The addresses of thousands would take a second to read. */
const MOST_SERVICES = 64
/** A router forgets a port after an hour. */
const LEASE_SECONDS = 3600
const AGAIN_MS = 10 * 60_000
/** Some routers forward a port until they are told otherwise, and refuse any other wish. */
const ONLY_WITHOUT_END = 'code 725'

interface PortForwardingInit {
  readonly own: Pick<OwnAddresses, 'listening'>
  readonly log: Logger
  /** default: every router of the local network */
  readonly routers?: { readonly address: string; readonly port: number; readonly waitMs: number }
}

/** The part of a router that forwards ports. */
interface Service {
  readonly type: string
  readonly url: URL
}

/**
 * Asks the router to forward the ports of this node, by UPnP, under the same numbers. Peers that dial back then find
 * out that this works, and at which address.
 */
export class PortForwarding {
  readonly #init: PortForwardingInit
  readonly #stop = new AbortController()
  readonly #forwarded = new BoundedMap<string, { readonly service: Service; readonly port: number }>(MOST_FORWARDED)
  #timer: NodeJS.Timeout | undefined
  #running: Promise<void> | undefined
  /** why the last attempt failed */
  #trouble: string | undefined

  constructor(init: PortForwardingInit) {
    this.#init = init
  }

  start(): void {
    const run = (): void => {
      this.#running = this.#forwardAll()
    }
    this.#timer = setInterval(run, AGAIN_MS).unref()
    run()
  }

  /** Takes back what was asked. */
  async stop(): Promise<void> {
    clearInterval(this.#timer)
    this.#stop.abort(new Error('the node is closing'))
    await this.#running
    const inTime = deadline(GOODBYE_MS)
    await Promise.allSettled(
      [...this.#forwarded.values()].map(
        async ({ service, port }) => await call(service, 'DeletePortMapping', placeOf(port), inTime)
      )
    )
  }

  async #forwardAll(): Promise<void> {
    const { own, log, routers = EVERY_ROUTER } = this.#init
    const { signal } = this.#stop
    try {
      const found = await findRouters(routers, signal)
      const asked = await Promise.allSettled(
        found.map(async description => {
          const service = await serviceAt(description, signal)
          for (const port of portsOf(own)) await this.#forward(service, port)
        })
      )
      if (asked.some(({ status }) => status === 'fulfilled')) this.#trouble = undefined
      else throw asked[0]?.status === 'rejected' ? asked[0].reason : new Error('no router answers')
    } catch (error) {
      const why = errorMessage(error)
      if (signal.aborted || why === this.#trouble) return
      this.#trouble = why
      log.warn({ why, remedy: 'forward it in the settings of the router' }, 'no router forwards the port of this node')
    }
  }

  async #forward(service: Service, port: number): Promise<void> {
    const { signal } = this.#stop
    const client = await addressTowards(service.url.hostname)
    const ask = async (seconds: number): Promise<void> =>
      await call(
        service,
        'AddPortMapping',
        {
          ...placeOf(port),
          NewInternalPort: port,
          NewInternalClient: client,
          NewEnabled: 1,
          NewPortMappingDescription: 'Nightshift',
          NewLeaseDuration: seconds
        },
        signal
      )
    await ask(LEASE_SECONDS).catch(async (error: unknown) => {
      if (!errorMessage(error).includes(ONLY_WITHOUT_END)) throw error
      await ask(0)
    })
    const key = `${service.url.hostname} ${port}`
    if (!this.#forwarded.has(key))
      this.#init.log.info({ port, router: service.url.hostname }, 'the router forwards a port')
    this.#forwarded.set(key, { service, port })
  }
}

/** Those that machines of the local network can dial. */
function portsOf(own: PortForwardingInit['own']): ReadonlySet<number> {
  const endpoints = own.listening().flatMap(address => endpointOf(address) ?? [])
  return new Set(endpoints.filter(({ ip }) => isIPv4(ip) && scopeOf(ip) === 'private').map(({ port }) => port))
}

function placeOf(port: number): Readonly<Record<string, string | number>> {
  return { NewRemoteHost: '', NewExternalPort: port, NewProtocol: 'TCP' }
}

/** Where routers describe themselves. Each may name only an address of its own. */
async function findRouters(
  { address, port, waitMs }: NonNullable<PortForwardingInit['routers']>,
  signal: AbortSignal
): Promise<readonly URL[]> {
  const found = new Map<string, URL>()
  const socket = createSocket('udp4')
  const failed = once(socket, 'error').then(([error]) => Promise.reject(error as Error))
  socket.on('message', (bytes, from) => {
    const url = locationIn(bytes.toString('latin1'), from.address)
    if (url !== undefined && found.size < MOST_ROUTERS) found.set(from.address, url)
  })
  const question = [
    'M-SEARCH * HTTP/1.1',
    `HOST: ${address}:${port}`,
    'MAN: "ssdp:discover"',
    'MX: 2',
    'ST: urn:schemas-upnp-org:device:InternetGatewayDevice:1',
    '\r\n'
  ].join('\r\n')
  try {
    // twice, as packets can be lost
    for (let time = 0; time < 2; time++) socket.send(question, port, address)
    await Promise.race([delay(waitMs, undefined, { signal }), failed])
  } finally {
    socket.close()
  }
  return [...found.values()]
}

export function locationIn(answer: string, from: string): URL | undefined {
  const location = /^location: *(\S+)/im.exec(answer)?.[1] ?? ''
  const url = URL.canParse(location) ? new URL(location) : undefined
  return url?.protocol === 'http:' && url.hostname === from ? url : undefined
}

async function serviceAt(description: URL, signal: AbortSignal): Promise<Service> {
  const service = serviceIn(await textOf(await fetch(description, bounded(signal))), description)
  if (service === undefined) throw new Error(`the router at ${description.hostname} forwards no ports by UPnP`)
  return service
}

export function serviceIn(text: string, description: URL): Service | undefined {
  for (const part of text.split('<service>', 1 + MOST_SERVICES)) {
    const type = /<serviceType>\s*(urn:schemas-upnp-org:service:WAN(?:IP|PPP)Connection:\d)\s*</.exec(part)?.[1]
    const path = /<controlURL>\s*([^<\s]+)/.exec(part)?.[1]?.replaceAll('&amp;', '&')
    if (type === undefined || path === undefined || !URL.canParse(path, description)) continue
    const url = new URL(path, description)
    if (url.protocol === 'http:' && url.hostname === description.hostname) return { type, url }
  }
  return undefined
}

async function call(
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
  // with 500 a router says why it refuses
  const isRead = (status: number): boolean => status === 200 || status === 500
  const dispatcher = boundedDispatcher({ pipelining: 0, connect: buildConnector({}), isRead })
  // with "error", `fetch` forgets its signal at the next collection of garbage
  const redirect = 'manual'
  // the types of browsers do not know a dispatcher
  return { signal: deadline(ANSWER_MS, signal), redirect, ...({ dispatcher } as object) }
}

async function textOf({ body }: Response): Promise<string> {
  const decoder = new TextDecoder()
  let text = ''
  for await (const part of (body ?? []) as AsyncIterable<Uint8Array>) {
    text += decoder.decode(part, { stream: true })
    if (text.length > MOST_CHARS) throw new Error('the answer of a router is too long')
  }
  return text
}

/** The address of this machine from which it reaches another one. */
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
