import { NightshiftError } from '../../model/errors.ts'

/**
 * Returns the peer id of a worker.
 * @param end its name, its peer id or a unique suffix of the id
 * @param isCandidate false for a machine that a name or a short suffix must not select
 */
export function findWorker<Machine extends { readonly peer: string; readonly name: string }>(
  all: readonly Machine[],
  end: string,
  isCandidate: (machine: Machine) => boolean = () => true
): string {
  // an exact id wins, or a peer could evade dismissal by using that id as another key's name
  if (all.some(({ peer }) => peer === end)) return end
  const matching = all.filter(({ peer, name }) => peer.endsWith(end) || name === end)
  const found = matching.filter(isCandidate)
  const [worker] = found
  if (worker === undefined && matching.length > 0)
    throw new NightshiftError('NS_E_USAGE', `${end} is only a name, and any machine can take that`, {
      remedy: 'use its peer id, shown by "nightshift status" on that machine'
    })
  if (worker === undefined || found.length > 1) {
    throw new NightshiftError(
      'NS_E_USAGE',
      found.length > 1 ? `${end} matches ${found.length} workers` : `no worker ${end} is known here`,
      { remedy: '"nightshift node list" shows all' }
    )
  }
  return worker.peer
}
