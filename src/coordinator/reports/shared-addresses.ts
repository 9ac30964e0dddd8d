import type { SharedAddress } from '../../model/shared-address.ts'
import type { WorkerView } from '../state.ts'
import { independentAmong } from '../verification/collusion/hosts.ts'
import { UNPROVEN_QUORUM } from '../verification/collusion/votes.ts'

/** Reports workers that count as one host, if that leaves too few hosts to check each other. */
export function sharedAddressAmong(workers: readonly WorkerView[]): SharedAddress | undefined {
  const hosts = independentAmong(workers)
  if (hosts === workers.length || hosts >= UNPROVEN_QUORUM) return undefined
  const isShared = ({ peer, network }: WorkerView): boolean =>
    network !== undefined && workers.some(other => other.network === network && other.peer !== peer)
  return { hosts, workers: workers.filter(isShared).map(({ peer }) => peer) }
}
