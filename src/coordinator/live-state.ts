import { LIMITS } from '../model/limits.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import { RateLimiter } from '../util/limits/rate.ts'
import { Awards } from './awards.ts'
import type { LiveState } from './job-state.ts'

/** Bounds per-worker lease counters, since untrusted peers can rotate keys freely. */
const MAX_TRACKED_WORKERS = 1000
/** Bounds per-host statistics. Exceeds the connection limit. */
const MAX_TRACKED_HOSTS = 1000

export function newLiveState(): LiveState {
  return {
    openBatches: new Map(),
    batches: new Map(),
    auditedWorkers: new Set(),
    prefetched: new WeakSet(),
    tallies: new BoundedMap(MAX_TRACKED_WORKERS),
    staleChecks: new Set(),
    remainders: new Map(),
    blindChunks: new Set(),
    resultChecksDue: new Map(),
    referenceQueue: new Set(),
    awards: new Awards(),
    drawnVerifiers: new Map(),
    avoidedClasses: new Set(),
    lacks: new Map(),
    deliveredAt: new BoundedMap(MAX_TRACKED_HOSTS),
    expiries: new BoundedMap(MAX_TRACKED_WORKERS),
    earnedLeases: new BoundedMap(MAX_TRACKED_WORKERS),
    unearnedLeases: new RateLimiter(LIMITS.unearnedLeaseRate, MAX_TRACKED_HOSTS),
    logQuota: new BoundedMap(MAX_TRACKED_HOSTS),
    invitations: new Map(),
    extraAwards: new Map(),
    explanations: new Map(),
    outcomes: new Map(),
    hostMs: new BoundedMap(MAX_TRACKED_HOSTS),
    paidPaces: new BoundedMap(MAX_TRACKED_HOSTS),
    setupTimes: new BoundedMap(MAX_TRACKED_HOSTS),
    paidTimes: new BoundedMap(MAX_TRACKED_HOSTS)
  }
}
