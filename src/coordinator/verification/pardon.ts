import { hostName, withPardon } from '../../verification/worker-reputation.ts'
import type { Turn } from '../turn.ts'
import { endAwards } from '../workers.ts'
import { tellRestrictions } from './restrictions.ts'

/**
 * Lifts a worker's strikes, bans and exclusions, and the penalty of the host that it is connected from. Its passes do
 * not come back, so it proves itself like a new worker. Incidents and evidence stay on record.
 */
export function pardon(turn: Turn, peer: string): void {
  const { state } = turn
  const reputation = state.reputations.get(peer)
  if (reputation !== undefined) turn.saveReputation(withPardon(reputation))
  const network = state.workers.get(peer)?.network
  const host = network === undefined ? undefined : state.reputations.get(hostName(network))
  if (host !== undefined) turn.saveReputation({ ...withPardon(host), apps: {} })
  for (const job of state.unfinishedJobs) {
    job.live.tallies.delete(peer)
    job.record.struck &&= job.record.struck.filter(({ worker }) => worker !== peer)
    if (job.record.excluded?.some(({ worker }) => worker === peer) !== true) continue
    job.record.excluded = job.record.excluded.filter(({ worker }) => worker !== peer)
    turn.saveJob(job)
  }
  endAwards(state, peer)
  tellRestrictions(turn, peer)
}
