import type { PublicNames } from '../../model/lab-page.ts'
import { DONATIONS } from '../tables.ts'
import type { Turn } from '../turn.ts'

/** Counts a volunteer's accepted result when it is paid. */
export function addDonation(turn: Turn, peer: string, ms: number): void {
  const { donations, machines } = turn.state
  const before = donations.get(peer) ?? { ms: 0, results: 0 }
  const { publicName, team } = machines.get(peer) ?? before
  const donation = { ms: before.ms + Math.round(ms), results: before.results + 1, publicName, team }
  donations.set(peer, donation)
  turn.write(DONATIONS.put(peer, donation))
}

/** The names are stored with the donation as well, because machines that stay away are forgotten. */
export function renameDonor(turn: Turn, peer: string, { publicName, team }: PublicNames): void {
  const before = turn.state.donations.get(peer)
  if (before === undefined || (before.publicName === publicName && before.team === team)) return
  const donation = { ...before, publicName, team }
  turn.state.donations.set(peer, donation)
  turn.write(DONATIONS.put(peer, donation))
}
