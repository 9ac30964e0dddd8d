import { mismatches } from '../../../market/pricing.ts'
import type { Job } from '../../job-state.ts'
import { invalidatePoolFacts } from '../../scheduling/pool-scans.ts'
import type { WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { trustObstacle } from '../admission.ts'
import { comparesByClass, coordinatorClass, machineClassOf } from '../comparability.ts'
import { canRunReference } from '../local-checks.ts'
import { COALITION, independentAmong } from './hosts.ts'
import { hostsAreMissing } from './missing-hosts.ts'
import { hostsBackAt } from './unable-hosts.ts'
import { isDecisiveClass } from './decisive-classes.ts'

// Many apps give equal bytes across numeric classes most of the time. So workers whose class is too small to verify
// itself take part as guests of another class, while most of their results agree. That gains an attacker nothing,
// since it could claim that class anyway.

type NumericClass = readonly [name: string, workers: readonly WorkerView[]]

/** Chooses the guest classes and the class that they join. It scans the pool. */
export function assignGuests(turn: Turn, job: Job): void {
  const { state, now } = turn
  // a class that is only reconnecting is not small
  if (!comparesByClass(job) || now < hostsBackAt(state, job) || hostsAreMissing(job)) return
  const classes = classesOf(turn, job)
  const hosts = independentAmong(classes.flatMap(([, workers]) => workers))
  const before = job.live.guests
  // chunks that are under way need these guests as verifiers
  const hasSettledIn = ([name, workers]: NumericClass): boolean =>
    before?.classes.has(name) === true && workers.some(({ peer }) => (job.live.tallies.get(peer)?.agreed ?? 0) > 0)
  const able = classes
    .filter(one => !hasSettledIn(one) && isDecisiveClass(turn, job, ...one, COALITION * hosts))
    .map(([name]) => name)
  const fallback = canRunReference(state, job) ? coordinatorClass(state, job) : (before?.joined ?? classes[0]?.[0])
  const joined = able.find(name => name === before?.joined) ?? able[0] ?? fallback
  if (joined === undefined) return
  const guests = classes.map(([name]) => name).filter(name => name !== joined && !able.includes(name))
  const isSame = before?.classes.size === guests.length && guests.every(name => before.classes.has(name))
  const areNeeded = guests.length > 0 && able.length === 0 && !canRunReference(state, job)
  if (isSame && before.joined === joined && before.areNeeded === areNeeded) return
  job.live.guests = { classes: new Set(guests), joined, areNeeded }
  invalidatePoolFacts(state, job)
}

/** The workers that could run the job, by the class of their machine, largest class first. */
function classesOf({ state, now }: Turn, job: Job): readonly NumericClass[] {
  const classes = new Map<string, WorkerView[]>()
  for (const worker of state.workers.values()) {
    const { offer, peer } = worker
    if (offer === undefined || offer.numericClass === '' || mismatches(job.needs, offer).length > 0) continue
    if (trustObstacle(state, job, peer, now) !== undefined) continue
    const name = machineClassOf(job, offer.numericClass)
    const members = classes.getOrInsert(name, [])
    members.push(worker)
  }
  return [...classes].sort(([, a], [, b]) => independentAmong(b) - independentAmong(a))
}
