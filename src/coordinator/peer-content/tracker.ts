import { GRACE_TICKS, Pace, PACE_TICK_MS } from '../../util/limits/pace.ts'
import { LIMITS } from '../../model/limits.ts'

/** A failure may be either side's fault, so a worker is excluded only after failures with this many peers. */
const MAX_FAILED_RECEIVERS = 2
const MAX_FAILED_SOURCES = 3
/** A peer must deliver this fraction of the rate at which the coordinator sent the same content. */
const MIN_RELATIVE_RATE = 1 / 10
/** Others wait for a seed, so it has to be faster than an ordinary receiver. */
const MIN_SEED_RATE = 2 * LIMITS.minPeerBytes
/** If all seeds are slow, the coordinator's uplink may be the cause. Each further one waits this many times longer. */
const SEED_BACKOFF = 4
/** The uplink counts as saturated if the last seed raised the total rate by less. That prolongs the wait. */
const MIN_SEED_GAIN = 1.25
const SATURATED_BACKOFF = 16
const RATE_SMOOTHING = 1 / 4

/** The tracker's record of a worker. */
export class SwarmMember {
  readonly peer: string
  readonly copies = new Set<Swarm>()
  readonly downloads = new Set<TrackedDownload>()
  readonly uploads = new Set<TrackedDownload>()
  /** the tick at which each failure expires, by peer */
  readonly failedSources = new Map<string, number>()
  readonly failedReceivers = new Map<string, number>()
  readonly pace = new Pace()
  silentTicks = 0
  /** moving average of the bytes received per tick */
  rate = 0

  constructor(peer: string) {
    this.peer = peer
  }
}

/** The workers that have or want one piece of content. */
interface Swarm {
  readonly id: string
  readonly size: number
  readonly holders: Set<SwarmMember>
  readonly waiting: Set<TrackedDownload>
  /** downloads from the coordinator */
  readonly seeds: Set<TrackedDownload>
  /** unfinished downloads in any state */
  downloads: number
  failures: number
  /** the seeds' total rate before the last was added */
  earlierRate?: number
  minBytesPerSecond?: number
}

export interface TrackedDownload {
  readonly member: SwarmMember
  readonly swarm: Swarm
  /** undefined while it waits */
  source: SwarmMember | 'coordinator' | undefined
  startedAt: number
}

/**
 * Decides where workers get content. The first to ask, the seed, gets it from the coordinator at once. The others wait
 * for a holder with a free upload slot, and become holders themselves.
 */
export class ContentTracker {
  readonly #members = new Set<SwarmMember>()
  readonly #swarms = new Map<string, Swarm>()
  readonly #unplanned = new Set<Swarm>()
  #now = 0

  join(peer: string): SwarmMember {
    const member = new SwarmMember(peer)
    this.#members.add(member)
    return member
  }

  /** Its receivers report their own failures. */
  leave(member: SwarmMember): void {
    this.#members.delete(member)
    for (const download of member.downloads) this.cancel(download)
    for (const { id } of member.copies) this.evict(member, id)
  }

  /** Whether any worker has or wants this content. */
  has(id: string): boolean {
    return this.#swarms.has(id)
  }

  want(member: SwarmMember, id: string, size: number): TrackedDownload {
    this.evict(member, id)
    const swarm = this.#swarms.getOrInsertComputed(id, () => newSwarm(id, size))
    const download = { member, swarm, source: undefined, startedAt: 0 }
    swarm.downloads++
    member.downloads.add(download)
    this.requeue(download)
    return download
  }

  progress(member: SwarmMember, bytes: number): void {
    member.pace.record(bytes)
    member.rate += RATE_SMOOTHING * bytes
    member.silentTicks = 0
  }

  complete(download: TrackedDownload): void {
    const { member, swarm, source, startedAt } = download
    if (source === 'coordinator')
      swarm.minBytesPerSecond ??= (MIN_RELATIVE_RATE * swarm.size) / (this.#now - startedAt + 1)
    swarm.holders.add(member)
    member.copies.add(swarm)
    this.cancel(download)
  }

  /** Its source was unreachable, slow or corrupt. The two are not paired again for a while, for any content. */
  fail(download: TrackedDownload): void {
    const { member, swarm, source } = download
    if (source instanceof SwarmMember) {
      const expiry = this.#now + LIMITS.peerPenaltyMs / PACE_TICK_MS
      member.failedSources.set(source.peer, expiry)
      source.failedReceivers.set(member.peer, expiry)
      swarm.failures++
    }
    this.requeue(download)
  }

  requeue(download: TrackedDownload): void {
    detach(download)
    download.swarm.waiting.add(download)
    this.#unplanned.add(download.swarm)
  }

  cancel(download: TrackedDownload): void {
    if (!download.member.downloads.delete(download)) return
    detach(download)
    if (--download.swarm.downloads === 0) download.swarm.failures = 0
    this.#forgetIfEmpty(download.swarm)
  }

  evict(member: SwarmMember, id: string): void {
    const swarm = this.#swarms.get(id)
    if (swarm === undefined) return
    swarm.holders.delete(member)
    member.copies.delete(swarm)
    this.#forgetIfEmpty(swarm)
  }

  /** Call once a second. */
  tick(): void {
    this.#now++
    for (const member of this.#members) {
      for (const failures of [member.failedSources, member.failedReceivers])
        for (const [peer, expiry] of failures) if (expiry <= this.#now) failures.delete(peer)
      member.rate *= 1 - RATE_SMOOTHING
      const sources = [...member.downloads].flatMap(({ source }) => source ?? [])
      member.silentTicks = sources.length === 0 ? 0 : member.silentTicks + 1
      if (sources.includes('coordinator')) member.pace.tick(MIN_SEED_RATE)
    }
  }

  /** Gives waiting downloads a source, and returns those that got one. */
  plan(): TrackedDownload[] {
    const started: TrackedDownload[] = []
    for (const swarm of this.#unplanned) {
      const holders = [...swarm.holders].filter(isGoodSource)
      const free = new Set(holders.filter(hasUploadSlot).sort((a, b) => a.uploads.size - b.uploads.size))
      for (const download of swarm.waiting) {
        const source = this.#choose(download, holders, free)
        if (source === undefined) continue
        swarm.waiting.delete(download)
        started.push(Object.assign(download, { source, startedAt: this.#now }))
        if (source === 'coordinator') {
          swarm.earlierRate = seedRate(swarm)
          swarm.seeds.add(download)
        } else {
          source.uploads.add(download)
          // round robin
          free.delete(source)
          if (hasUploadSlot(source)) free.add(source)
        }
      }
      if (swarm.waiting.size === 0) this.#unplanned.delete(swarm)
    }
    return started
  }

  #choose(
    { member, swarm }: TrackedDownload,
    holders: readonly SwarmMember[],
    free: ReadonlySet<SwarmMember>
  ): TrackedDownload['source'] {
    if (member.failedSources.size >= MAX_FAILED_SOURCES) return 'coordinator'
    const isUsable = (source: SwarmMember): boolean => isGoodSource(source) && !member.failedSources.has(source.peer)
    // two of a worker's jobs may want the same content
    const canServe = (holder: SwarmMember): boolean => holder !== member && isUsable(holder)
    if (!holders.some(canServe)) {
      const seeds = [...swarm.seeds].filter(seed => isUsable(seed.member))
      return this.#needsSeed(seeds, swarm) ? 'coordinator' : undefined
    }
    if (free.size > 0 && hasDownloadSlot(member)) for (const holder of free) if (canServe(holder)) return holder
    return undefined
  }

  #needsSeed(seeds: readonly TrackedDownload[], swarm: Swarm): boolean {
    // where firewalls separate all workers, they must not find that out one after the other
    if (seeds.length <= Math.max(0, swarm.failures - MAX_FAILED_RECEIVERS)) return true
    if (!seeds.every(({ member }) => member.pace.isSlow)) return false
    const moving = seeds.filter(({ member }) => !isStalled(member))
    const isSaturated = seedRate(swarm) < MIN_SEED_GAIN * (swarm.earlierRate ?? 0)
    const delay = GRACE_TICKS * SEED_BACKOFF ** (moving.length - 1) * (isSaturated ? SATURATED_BACKOFF : 1)
    return moving.length <= 1 || moving.every(({ startedAt }) => this.#now - startedAt >= delay)
  }

  #forgetIfEmpty({ id, holders, downloads }: Swarm): void {
    if (holders.size === 0 && downloads === 0) this.#swarms.delete(id)
  }
}

/** The rate below which a receiver gives up on its peer. */
export function minPeerRate({ swarm }: TrackedDownload): number {
  return Math.max(LIMITS.minPeerBytes, swarm.minBytesPerSecond ?? 0)
}

function newSwarm(id: string, size: number): Swarm {
  return { id, size, holders: new Set(), waiting: new Set(), seeds: new Set(), downloads: 0, failures: 0 }
}

function seedRate({ seeds }: Swarm): number {
  return [...seeds].reduce((sum, { member }) => sum + member.rate, 0)
}

function detach(download: TrackedDownload): void {
  if (download.source instanceof SwarmMember) download.source.uploads.delete(download)
  download.swarm.seeds.delete(download)
  download.swarm.waiting.delete(download)
  download.source = undefined
}

function isGoodSource({ failedReceivers }: SwarmMember): boolean {
  return failedReceivers.size < MAX_FAILED_RECEIVERS
}

/** A live receiver would have reported a failure by now. */
function isStalled({ silentTicks }: SwarmMember): boolean {
  return silentTicks >= 2 * GRACE_TICKS
}

function hasUploadSlot({ uploads }: SwarmMember): boolean {
  return [...uploads].filter(({ member }) => !isStalled(member)).length < LIMITS.peerTransfers
}

function hasDownloadSlot({ downloads }: SwarmMember): boolean {
  return [...downloads].filter(({ source }) => source instanceof SwarmMember).length < LIMITS.peerTransfers
}
