import dns, { type LookupAddress, type LookupOptions } from 'node:dns'
import { isIP } from 'node:net'
import { createSemaphore } from '../limits/semaphore.ts'

/** libuv runs two getaddrinfo calls at a time. One slot stays free for names that the owner configured. */
const serialize = createSemaphore(1)
/** Maximum wait for the remaining slot. */
const WAIT_MS = 2000
/** Needs no thread, but ignores /etc/hosts and other NSS sources. */
const nameServers = new dns.promises.Resolver({ timeout: 2000, tries: 2 })
/** Addresses used per IP family. */
const MAX_ADDRESSES = 8

/** Resolves an untrusted name. Truncates the result, since checking thousands of addresses would take seconds. */
export async function resolveUntrustedName(name: string, options: LookupOptions = {}): Promise<LookupAddress[]> {
  const seen: Record<number, number> = {}
  const found = await allAddresses(name, options)
  return found.filter(({ family }) => (seen[family] = (seen[family] ?? 0) + 1) <= MAX_ADDRESSES)
}

/**
 * getaddrinfo calls share one queue and cannot be cancelled, so a few thousand unresponsive names would block it for
 * hours. A lookup that waits too long queries DNS directly.
 */
async function allAddresses(name: string, options: LookupOptions): Promise<LookupAddress[]> {
  const systemLookup = async (): Promise<LookupAddress[]> => await dns.promises.lookup(name, { ...options, all: true })
  // These need no DNS query.
  if (name === 'localhost' || isIP(name) !== 0) return await systemLookup()
  return await new Promise((resolve, reject) => {
    let isLate = false
    const timer = setTimeout(() => {
      isLate = true
      resolve(queryDns(name))
    }, WAIT_MS)
    void serialize(async () => {
      clearTimeout(timer)
      if (!isLate) await systemLookup().then(resolve, reject)
    })
  })
}

async function queryDns(name: string): Promise<LookupAddress[]> {
  const answers = await Promise.allSettled([nameServers.resolve4(name), nameServers.resolve6(name)])
  const found = answers.flatMap(answer => (answer.status === 'fulfilled' ? answer.value : []))
  if (found.length === 0) throw new Error(`no name server knows ${name}`)
  return found.map(address => ({ address, family: isIP(address) }))
}
