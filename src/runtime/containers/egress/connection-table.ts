import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { errorMessage } from '../../../model/errors.ts'
import { countsOf } from '../../../util/counts.ts'

const run = promisify(execFile)
const OPTIONS = { timeout: 60_000, maxBuffer: 128 * 1024 * 1024 }
/** The usual size of the table. Tasks get no more of a larger one, as their part is listed in memory. */
const USUAL_SIZE = 2 ** 18
/** The part of it that all tasks may have, and by how much it grows before that is looked at. */
const SHARE = 1 / 4
const STEP = 1 / 8
/** Each takes a pass through the whole table, so dozens of tasks would fill it faster. Beyond this all go at once. */
const MOST_SINGLY = 8
const MOST_TRIES = 20

/**
 * The connections that the kernel remembers for its firewall. While the table is full the machine can open none, not
 * even to itself, and one that an app has ended without a word stays there for five days. A limit in the firewall would
 * not do: what one app left would count against the next.
 */
export class ConnectionTable {
  readonly #subnet: () => Promise<string>
  /** the fewest that it had since tasks were last found within their share */
  #least = 0

  /** @param subnet tells the addresses of tasks */
  constructor(subnet: () => Promise<string>) {
    this.#subnet = subnet
  }

  /** Where tasks have more than their share, those lose their connections that have most. */
  async trim(): Promise<void> {
    const [count, size] = [await setting('count'), Math.min(USUAL_SIZE, await setting('max'))]
    this.#least = Math.min(this.#least, count)
    if (count < this.#least + size * STEP) return
    const addresses = await this.#list()
    if (addresses.length <= size * SHARE) this.#least = count
    const counts = countsOf(addresses)
    let left = addresses.length
    const largest: string[] = []
    for (const [address, own] of [...counts].sort(([, a], [, b]) => b - a)) {
      if (left > size * SHARE) largest.push(address)
      left -= own
    }
    for (const from of largest.length > MOST_SINGLY ? [await this.#subnet()] : largest) await forgetConnections(from)
  }

  /** The address of the task for each connection. */
  async #list(): Promise<readonly string[]> {
    const { stdout } = await run('conntrack', ['-L', '-s', await this.#subnet()], OPTIONS)
    return Array.from(stdout.matchAll(/^.*? src=(\S+)/gm), ([, address = '']) => address)
  }
}

/** @param from an address or a subnet */
export async function forgetConnections(from: string): Promise<void> {
  for (let left = MOST_TRIES; ; left--) {
    try {
      await run('conntrack', ['-D', '-s', from], OPTIONS)
      return
    } catch (error) {
      // it fails where there are none, and gives up at one that ends meanwhile
      if (errorMessage(error).includes(' 0 flow entries')) return
      if (left === 1) throw error
    }
  }
}

/** Only the first network namespace has it. */
const NEIGHBOUR_LIMIT = '/proc/sys/net/ipv4/neigh/default/gc_thresh3'
/** It is added to the machine's own limit, so that any node can tell that one later. */
const MORE_NEIGHBOURS = 1_000_000_000

/**
 * The kernel has one table of neighbours for the machine and all containers, usually for 1,024. An app fills it by
 * calling addresses of its own network, which no firewall sees, and the machine then finds not even its router. Without
 * that limit only the `KernelWatch` bounds them, by their memory: an app can call any address as one of its network.
 */
export async function liftNeighbourLimit(isLifted: boolean): Promise<void> {
  if (!existsSync(NEIGHBOUR_LIMIT)) return
  const limit = Number(await readFile(NEIGHBOUR_LIMIT, 'utf8'))
  if (isLifted && limit < MORE_NEIGHBOURS) await writeFile(NEIGHBOUR_LIMIT, String(limit + MORE_NEIGHBOURS))
  else if (!isLifted && limit > MORE_NEIGHBOURS) await writeFile(NEIGHBOUR_LIMIT, String(limit - MORE_NEIGHBOURS))
}

async function setting(name: 'count' | 'max'): Promise<number> {
  return Number(await readFile(`/proc/sys/net/netfilter/nf_conntrack_${name}`, 'utf8'))
}
