import dns, { type LookupAddress, type LookupOptions } from 'node:dns'
import { isIP } from 'node:net'
import pLimit from 'p-limit'

/** The system looks up two names at a time. One place stays free for those that the node's owner chose. */
const oneByOne = pLimit(1)
/** Longest wait for the other place, milliseconds. */
const WAIT_MS = 2000
/** Asks without a thread, but knows neither the system's own list of hosts nor its other sources. */
const nameServers = new dns.promises.Resolver({ timeout: 2000, tries: 2 })
/** Addresses of a name that count, of IPv4 and of IPv6 each. */
const MOST_ADDRESSES = 8

/** Looks up a name that others chose. It can have thousands of addresses: to check and try all would take seconds. */
export async function addressesOfName(name: string, options: LookupOptions = {}): Promise<LookupAddress[]> {
  const seen: Record<number, number> = {}
  const found = await allAddresses(name, options)
  return found.filter(({ family }) => (seen[family] = (seen[family] ?? 0) + 1) <= MOST_ADDRESSES)
}

/**
 * The system has one line for all names, which none can leave: a few thousand whose servers are silent would keep it
 * for hours. So a name that has to wait is asked of the name servers directly.
 */
async function allAddresses(name: string, options: LookupOptions): Promise<LookupAddress[]> {
  const ofSystem = async (): Promise<LookupAddress[]> => await dns.promises.lookup(name, { ...options, all: true })
  // no server is asked for these
  if (name === 'localhost' || isIP(name) !== 0) return await ofSystem()
  return await new Promise((resolve, reject) => {
    let isLate = false
    const timer = setTimeout(() => {
      isLate = true
      resolve(ofNameServers(name))
    }, WAIT_MS)
    void oneByOne(async () => {
      clearTimeout(timer)
      if (!isLate) await ofSystem().then(resolve, reject)
    })
  })
}

async function ofNameServers(name: string): Promise<LookupAddress[]> {
  const answers = await Promise.allSettled([nameServers.resolve4(name), nameServers.resolve6(name)])
  const found = answers.flatMap(answer => (answer.status === 'fulfilled' ? answer.value : []))
  if (found.length === 0) throw new Error(`no name server knows ${name}`)
  return found.map(address => ({ address, family: isIP(address) }))
}
