import { createHash } from 'node:crypto'
import type { Calibrations } from '../../market/estimate.ts'
import { type Block, resultCheckerOf } from '../../model/block.ts'
import { comparePaths } from '../../model/paths.ts'

/**
 * What a coordinator remembers of one worker, by peer id. Workers that claim one
 * operator's name do not share it: anyone can claim a name, to get its machines
 * banned or to profit from its trust.
 */
export interface WorkerReputation {
  readonly peer: string
  /** times of strikes, oldest first */
  readonly strikes: readonly number[]
  /** whose app gave the last of them, see `accuserOf`, and how often it has */
  readonly struckBy?: Accusation
  /** other members who have said so since that strike */
  readonly alsoBy?: readonly Accusation[]
  /** verified results since the last strike */
  readonly passes: number
  readonly attempts: number
  readonly successes: number
  /** jobs on which its node failed since its last success, and members who had such jobs */
  readonly failedJobs: readonly string[]
  /** by class of app: verified results since the last strike, and the time of the last one */
  readonly apps: Readonly<Record<string, { readonly passes: number; readonly at: number }>>
  /** time of its node's last failure */
  readonly nodeFailedAt?: number
  /** how its times compare with their estimates */
  readonly calibration?: Calibrations
}

interface Accusation {
  readonly user: string
  readonly times: number
}

/** Two strikes inside this window ban a worker. */
export const STRIKE_WINDOW_MS = 30 * 24 * 3600 * 1000
const STRIKES_TO_BAN = 2
/** A worker whose node failed on this many jobs since its last success gets no leases for a while. */
const CIRCUIT_JOBS = 3
/** Then it is tried with one chunk at a time: a verified result closes its circuit, a failure opens it again. */
export const CIRCUIT_OPEN_MS = 10 * 60_000
/** The success rate covers about this many attempts; older ones fade. */
const REMEMBERED_ATTEMPTS = 200
/** Passes for an app expire when no other followed within this time. */
const DECAY_MS = 30 * 24 * 3600 * 1000
/** Apps remembered per worker, the latest ones. */
const REMEMBERED_APPS = 32
/** And of the older ones, those with most passes: else tiny jobs of a member would undo all that it has proven. */
const REMEMBERED_BEST_APPS = 16
/** Members whose accusations are remembered per worker, the latest ones. */
const REMEMBERED_MEMBERS = 16
/** Verified results that count as one pass on a host that was caught. */
const RESULTS_PER_PASS = 20

export function newWorkerReputation(peer: string): WorkerReputation {
  return { peer, strikes: [], passes: 0, attempts: 0, successes: 0, failedJobs: [], apps: {} }
}

/** When anything was last learned of a worker, milliseconds; 0 where that is not known. */
export function lastChange({ strikes, apps, calibration, nodeFailedAt = 0 }: WorkerReputation): number {
  return Math.max(nodeFailedAt, calibration?.all.at ?? 0, ...strikes, ...Object.values(apps).map(({ at }) => at))
}

/** Verified results of a worker for an app since its last strike. */
export function passesOf(reputation: WorkerReputation, app: string, now: number): number {
  const found = reputation.apps[app]
  return found === undefined || now - found.at > DECAY_MS ? 0 : found.passes
}

/** An accepted result that nothing has checked: the worker works, but that says nothing of its results. */
export function withSuccess(reputation: WorkerReputation): WorkerReputation {
  return remember({ ...reputation, passes: reputation.passes + 1, failedJobs: [] }, true)
}

/** A verified result for an app. */
export function withPass(reputation: WorkerReputation, app: string, at: number): WorkerReputation {
  return withSuccess(withPasses(reputation, app, passesOf(reputation, app, at) + 1, at))
}

function withPasses(reputation: WorkerReputation, app: string, passes: number, at: number): WorkerReputation {
  const latest = Object.entries({ ...reputation.apps, [app]: { passes, at } }).sort(([, a], [, b]) => b.at - a.at)
  const best = latest
    .splice(REMEMBERED_APPS)
    .sort(([a], [b]) => passesOf(reputation, b, at) - passesOf(reputation, a, at))
    .slice(0, REMEMBERED_BEST_APPS)
  return { ...reputation, apps: Object.fromEntries([...latest, ...best]) }
}

/** The worker has to prove itself for this app again. */
export function withoutPasses(reputation: WorkerReputation, app: string): WorkerReputation {
  const { [app]: _, ...apps } = reputation.apps
  return { ...reputation, apps }
}

const HOST = 'host '

/** A host that was caught has a reputation too, under this name. */
export function hostName(network: string): string {
  return `${HOST}${network}`
}

export function isHostName(name: string): boolean {
  return name.startsWith(HOST)
}

/** A key of this host failed an audit: its passes for the app count from now on. */
export function withCatch(host: WorkerReputation, app: string, at: number, accuser: string): WorkerReputation {
  // one batch may fail many audits
  const isSameApp = hasRecordOf(host, app, at) && host.struckBy?.user === accuser && strikesInWindow(host, at) > 0
  return withPasses(isSameApp ? host : { ...withStrike(host, at, accuser), apps: host.apps }, app, 0, at)
}

function hasRecordOf(host: WorkerReputation, app: string, now: number): boolean {
  return now - (host.apps[app]?.at ?? -Infinity) <= DECAY_MS
}

/**
 * As with a ban, it counts for all apps once two say so: one may be wrong of all hosts. Two apps of one member count
 * for all of theirs, and two versions of an app of the owner for all of it: else each would let a liar start again.
 * @param accuser of the job that this is about
 */
export function wasCaughtIn(host: WorkerReputation, app: string, now: number, accuser?: string): boolean {
  return hasRecordOf(host, app, now) || isBanned(host, now, accuser)
}

/**
 * The most passes that count for any key of a host. Between two catches a liar gets up to one lie through for every
 * four passes that it has, and finished jobs keep them. So after a catch twenty results make one pass.
 */
export function mostPassesAt(host: WorkerReputation | undefined, app: string, now: number, accuser?: string): number {
  if (host === undefined || !wasCaughtIn(host, app, now, accuser)) return Infinity
  return Math.floor(passesOf(host, app, now) / RESULTS_PER_PASS)
}

const OWNERS_APP = 'app '

/**
 * Who says that a result was wrong. An app of a member may lie about its workers. One of the owner may give two results
 * in turn, or have a checker that is wrong, and so be wrong of them all. An app that was mended is still the same.
 */
export function accuserOf({ user, app }: { readonly user: string; readonly app: string }, owner: string): string {
  return user === owner ? `${OWNERS_APP}${app}` : user
}

/** @param accuser when it says so again, that is no news for others; undefined: the coordinator itself */
export function withStrike(reputation: WorkerReputation, at: number, accuser?: string): WorkerReputation {
  const { struckBy, alsoBy = [], ...rest } = reputation
  const strikes = reputation.strikes.filter(time => time > at - STRIKE_WINDOW_MS)
  const times = strikes.length === 0 ? 0 : timesStruckBy(reputation, accuser)
  const by = accuser === undefined ? {} : { struckBy: { user: accuser, times: times + 1 } }
  // else two members could ban all workers for all users. A host is not banned, only checked more
  const areMembers = isMember(accuser) && isMember(struckBy?.user) && !isHostName(reputation.peer)
  if (struckBy === undefined || strikes.length === 0 || (times === 0 && !areMembers))
    return remember({ ...rest, ...by, passes: 0, apps: {}, strikes: [...strikes, at] }, false)
  const others = [...alsoBy, struckBy].filter(({ user }) => user !== accuser).slice(-REMEMBERED_MEMBERS)
  const unproven = times === 0 ? { passes: 0, apps: {} } : {}
  return remember({ ...rest, ...by, ...unproven, ...(others.length === 0 ? {} : { alsoBy: others }) }, false)
}

function isMember(accuser: string | undefined): boolean {
  return accuser !== undefined && !accuser.startsWith(OWNERS_APP)
}

function timesStruckBy({ struckBy, alsoBy = [] }: WorkerReputation, accuser: string | undefined): number {
  return [struckBy, ...alsoBy].find(by => by?.user === accuser)?.times ?? 0
}

/** An attempt that ended by the node's own fault: no strike, but it counts against its success rate and its circuit. */
export function withNodeFailure(reputation: WorkerReputation, jobId: string, at: number): WorkerReputation {
  const failedJobs = reputation.failedJobs.includes(jobId)
    ? reputation.failedJobs
    : [...reputation.failedJobs, jobId].slice(-CIRCUIT_JOBS)
  return remember({ ...reputation, failedJobs, nodeFailedAt: at }, false)
}

export function strikesInWindow(reputation: WorkerReputation, now: number): number {
  return reputation.strikes.filter(time => time > now - STRIKE_WINDOW_MS).length
}

/** True while a strike counts for the jobs of this user. What the apps of other members say does not. */
export function isStruckFor(reputation: WorkerReputation, now: number, user: string): boolean {
  const strikes = strikesInWindow(reputation, now)
  return strikes > 1 || (strikes === 1 && (!isMember(reputation.struckBy?.user) || timesStruckBy(reputation, user) > 0))
}

/** @param accuser whose jobs it is about; without one, those of all */
export function isBanned(reputation: WorkerReputation, now: number, accuser?: string): boolean {
  const strikes = strikesInWindow(reputation, now)
  return strikes >= STRIKES_TO_BAN || (strikes > 0 && timesStruckBy(reputation, accuser) >= STRIKES_TO_BAN)
}

/** closed: no doubt. open: no leases. half-open: one lease at a time, to see whether the node works again. */
export function circuitOf(reputation: WorkerReputation, now: number): 'closed' | 'open' | 'half-open' {
  if (reputation.failedJobs.length < CIRCUIT_JOBS) return 'closed'
  return now < circuitReopensAt(reputation) ? 'open' : 'half-open'
}

/** When a worker whose circuit is open is tried again, milliseconds. */
export function circuitReopensAt(reputation: WorkerReputation): number {
  return (reputation.nodeFailedAt ?? 0) + CIRCUIT_OPEN_MS
}

/** Laplace estimate of the chance that an attempt fails: `1 − (successes+1)/(attempts+2)` over the last 200. */
export function failureChance(reputation: WorkerReputation): number {
  return 1 - (reputation.successes + 1) / (reputation.attempts + 2)
}

function remember(reputation: WorkerReputation, success: boolean): WorkerReputation {
  const fade = reputation.attempts >= REMEMBERED_ATTEMPTS ? 1 - 1 / REMEMBERED_ATTEMPTS : 1
  return {
    ...reputation,
    attempts: reputation.attempts * fade + 1,
    successes: reputation.successes * fade + (success ? 1 : 0)
  }
}

/** Decides how a worker's chunks are checked; see `reputationLevel`. */
export type ReputationLevel = 'trusted' | 'established' | 'probation' | 'banned'

/** Assumed share of bad workers among strangers. */
export const BAD_SHARE = 0.2
/** Most workers that run one chunk. After that a reference run decides, or the chunk fails. */
export const MOST_REPLICAS = 7
/** Shares of an established worker's results that are audited, at least and at most. */
export const LEAST_AUDIT_RATE = 0.05
export const MOST_AUDIT_RATE = 0.25
/** Share of a job that workers on probation may have once half of the pool is established. */
export const STRANGER_SHARE = 0.1

/** What follows from the confidence that a job asks for. */
export interface Policy {
  /** largest share of wrong results that the job accepts */
  readonly epsilon: number
  /** after so many passes for an app a worker runs its chunks alone: `K1 = ceil(F0 / ε)` */
  readonly establishedAfter: number
}

/** @param confidence percent; default 99 */
export function policyOf(confidence = 99): Policy {
  const epsilon = Math.max(1e-6, 1 - confidence / 100)
  return { epsilon, establishedAfter: Math.ceil(BAD_SHARE / epsilon - 1e-9) }
}

/**
 * | level | who | how its chunks run |
 * |---|---|---|
 * | trusted | named by the coordinator's owner | once |
 * | established | enough passes for this app | once, in batches of which some are audited |
 * | probation | everyone else | with others, until they are credible together |
 * | banned | two strikes | not at all |
 */
export function reputationLevel(
  reputation: WorkerReputation,
  passes: number,
  policy: Policy,
  now: number,
  trusted: boolean
): ReputationLevel {
  if (trusted) return 'trusted'
  if (isBanned(reputation, now)) return 'banned'
  return passes >= policy.establishedAfter ? 'established' : 'probation'
}

/** Chance that a worker's unaudited result is wrong: `F0 / k` after k passes (Sarmenta 2001). */
export function badChance(passes: number): number {
  return BAD_SHARE / Math.max(1, passes)
}

/** Share of an established worker's results that is audited: `clamp(0.25·K1/k, 0.05, 0.25)` after k passes. */
export function auditRate(passes: number, policy: Policy): number {
  const rate = (MOST_AUDIT_RATE * policy.establishedAfter) / Math.max(1, passes)
  return Math.min(MOST_AUDIT_RATE, Math.max(LEAST_AUDIT_RATE, rate))
}

/**
 * The class of an app, for which a worker earns reputation: apps of one class run
 * the same code. The class depends on content, not on name and version. Their
 * submitter chooses those, and could let a worker earn the trust for a hard app
 * with an easy one of the same name.
 * @param imageDigest of the container image, where there is one
 */
export function appClass({ manifest, files }: Pick<Block, 'manifest' | 'files'>, imageDigest?: string): string {
  const content = [...files]
    .sort((a, b) => comparePaths(a.path, b.path))
    .map(({ path, size, sha256 }) => [path, size, sha256])
  // the same files with a checker that finds everything right would earn trust for nothing
  const checker = resultCheckerOf(manifest)
  const checking = checker === undefined ? [] : [manifest.determinism, checker]
  const hash = createHash('sha256')
    .update('nightshift/app-class/1\0')
    .update(JSON.stringify([manifest.platform, manifest.entrypoint, imageDigest ?? '', content, ...checking]))
    .digest('hex')
  // the name is for people; the hash alone decides
  return `${manifest.name}:${hash.slice(0, 32)}`
}
