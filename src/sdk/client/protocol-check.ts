import type { Endpoint } from '../../api/endpoint.ts'
import { NightshiftError } from '../../model/errors.ts'
import { PROTOCOL_VERSION, versionMismatch } from '../../model/versions.ts'
import { ignoreCodes } from '../../util/fallible.ts'
import type { ApiClient } from './api-client.ts'

/** Clients that `within` derives from one another share their endpoint, and so ask once. */
const checked = new WeakSet<Endpoint>()

/**
 * A coordinator of another version could ignore a field of a request, and run another job than was asked.
 * @throws NS_E_VERSION
 */
export async function requireSameProtocol(client: ApiClient, endpoint: Endpoint): Promise<void> {
  if (checked.has(endpoint)) return
  const reply = await client.get<{ protocol?: unknown }>('/v1/computing/version').catch(ignoreCodes('NS_E_USAGE'))
  // version 1 has no such route
  const theirs = reply === undefined ? 1 : Number(reply.protocol)
  if (theirs === PROTOCOL_VERSION) return void checked.add(endpoint)
  if (!Number.isInteger(theirs))
    throw new NightshiftError('NS_E_PROTOCOL', `${client.label} names no protocol version`, {
      remedy: 'check that this is the address of a Nightshift coordinator'
    })
  if (theirs < PROTOCOL_VERSION && !client.isElsewhere)
    throw new NightshiftError('NS_E_VERSION', 'the coordinator still runs the release that was installed before', {
      remedy: 'restart it: "nightshift down", then the command that started it, such as "nightshift up"; its jobs go on'
    })
  throw new NightshiftError('NS_E_VERSION', versionMismatch('the coordinator', theirs))
}
