import { setTimeout as delay } from 'node:timers/promises'
import { NightshiftError } from '../model/errors.ts'
import { type OwnCluster, readOwnCluster } from '../node/own-cluster.ts'
import { dataDirectory } from '../util/paths.ts'
import { readNodes } from './node-status.ts'

/** How machines outside this network reach the coordinator of `up`. An absent list stays as it is. */
export type OutsideAddresses = Pick<OwnCluster, 'announce' | 'relays'>

const RESERVATION_MS = 20_000
const POLL_MS = 100

/**
 * Waits until the local coordinator has a place at its relay, if it has named one, so that a join code can carry it.
 * @returns why it has none
 */
export async function awaitRelay(): Promise<NightshiftError | undefined> {
  const dataDir = dataDirectory('coordinator')
  const { relays = [] } = (await readOwnCluster(dataDir)) ?? {}
  if (relays.length === 0) return undefined
  for (const end = Date.now() + RESERVATION_MS; ; await delay(POLL_MS)) {
    const [status] = await readNodes(dataDir)
    if (status?.reachability.relay !== undefined) return undefined
    if (Date.now() < end) continue
    const why = status?.unreached[0]?.why ?? 'it gives this machine no reservation'
    return new NightshiftError('NS_E_UNREACHABLE', `the relay ${relays.join(' or ')} does not work: ${why}`, {
      remedy: 'check that a node runs there with --relay; "nightshift join --new" then prints a code that uses it'
    })
  }
}
