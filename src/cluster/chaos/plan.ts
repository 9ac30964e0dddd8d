import type { BehaviourName } from '../cluster.ts'
import { type Prng, derivePrng } from './prng.ts'
import type { Direction, LinkConditions } from './proxy.ts'

/** How many workers have each behaviour; the others are honest. */
export type BehaviourCounts = Readonly<Record<Exclude<BehaviourName, 'honest'>, number>>

export interface ChaosOptions {
  /** determines the faults and their order; exact timing depends on the machine */
  readonly seed: number
  readonly workers: number
  readonly cast: BehaviourCounts
  readonly coordinatorKills: number
  /** between every worker and the coordinator, each way */
  readonly latencyMs: number
  readonly jitterMs: number
  /** bytes per second, each way; 0 means no limit */
  readonly bandwidth: number
  /** per connection */
  readonly resetsPerMinute: number
  /** the faults end after this time, or with the job */
  readonly durationMs: number
}

/** A fault applied to a node externally. */
export interface PlannedFault {
  readonly kind: 'partition' | 'kill' | 'freeze'
  /** delay after the previous fault ends */
  readonly waitMs: number
  /** duration of the fault */
  readonly lastsMs: number
  /** directions in which a partition drops traffic */
  readonly directions: readonly Direction[]
}

const KINDS: Partial<Record<BehaviourName, PlannedFault['kind']>> = {
  partitioned: 'partition',
  killed: 'kill',
  frozen: 'freeze'
}
/** The first fault comes early, while the job is still running. */
const FIRST_MS = [500, 3000] as const
const BETWEEN_MS = [3000, 10_000] as const
/** Duration ranges, chosen so that some faults outlast the 10 s lease. */
const DURATION_MS: Readonly<Record<PlannedFault['kind'], readonly [number, number]>> = {
  partition: [2000, 15_000],
  kill: [0, 4000],
  freeze: [1000, 14_000]
}
const PARTITION_DIRECTIONS: readonly (readonly Direction[])[] = [['forth', 'back'], ['forth'], ['back']]

/** The behaviour of each worker, the honest ones first. */
export function behavioursOf({ workers, cast }: Pick<ChaosOptions, 'workers' | 'cast'>): readonly BehaviourName[] {
  const special = (Object.entries(cast) as [BehaviourName, number][]).flatMap(([behaviour, count]) =>
    Array<BehaviourName>(count).fill(behaviour)
  )
  return [...Array<BehaviourName>(workers - special.length).fill('honest'), ...special]
}

/** Conditions of every link while the faults last. */
export function conditionsOf({ latencyMs, jitterMs, bandwidth, resetsPerMinute }: ChaosOptions): LinkConditions {
  const way = { latencyMs, jitterMs, bandwidth }
  return { forth: way, back: way, resetsPerMinute }
}

/** An infinite fault schedule, or an empty one if the behaviour has no external faults. */
export function* plannedFaults(seed: number, name: string, behaviour: BehaviourName): Generator<PlannedFault, void> {
  const kind = KINDS[behaviour]
  if (kind !== undefined) yield* faults(derivePrng(seed, name), kind)
}

export function* coordinatorFaultsOf(seed: number, kills: number): Generator<PlannedFault, void> {
  let left = kills
  for (const fault of faults(derivePrng(seed, 'coordinator'), 'kill')) {
    if (left-- <= 0) return
    yield fault
  }
}

function* faults(prng: Prng, kind: PlannedFault['kind']): Generator<PlannedFault, never> {
  for (let range: readonly [number, number] = FIRST_MS; ; range = BETWEEN_MS) {
    yield {
      kind,
      waitMs: prng.whole(...range),
      lastsMs: prng.whole(...DURATION_MS[kind]),
      directions: kind === 'partition' ? prng.pick(PARTITION_DIRECTIONS) : []
    }
  }
}
