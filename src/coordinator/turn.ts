import { NodeTurn } from '../kernel/turn.ts'
import { peerAccount } from '../ledger/accounts.ts'
import type { Booking, EntryTransfer } from '../ledger/journal-entry.ts'
import type { PostedHold } from '../ledger/payment-channel.ts'
import type { Write } from '../model/services.ts'
import { isHostName, strikesInWindow, type WorkerReputation } from '../verification/worker-reputation.ts'
import type { CoordinatorEffect } from './effects.ts'
import { type Chunk, compactChunk, type Job } from './job-state.ts'
import type { CoordinatorState, Incident } from './state.ts'
import { CHUNKS, INCIDENTS, JOBS, LONG_LISTS, longListOf, REMOVED, REPUTATIONS } from './tables.ts'
import type { AttemptId } from '../model/task.ts'

const PEER = peerAccount('')
/** Only the latest incidents are kept, since peers with fresh keys can cause any number. */
const MAX_INCIDENTS = 10_000

/** Above this, untrusted workers' reputations are evicted in batches. */
const MAX_REPUTATIONS = 20_000
/** Above this, even those with strikes are evicted: fresh keys can collect strikes without limit. */
const HARD_MAX_REPUTATIONS = 40_000
const EVICTION_BATCH = 1000

interface RevealItem extends AttemptId {
  readonly commitment: string
}
/** `drawFollows`: the items are a whole batch, whose audit draw is revealed to the worker later. */
interface RevealGroup {
  readonly worker: string
  readonly drawFollows: boolean
  readonly items: RevealItem[]
}

/** One turn of the coordinator. Changed jobs and chunks are stored once, at its end. */
export class Turn extends NodeTurn<CoordinatorState, CoordinatorEffect> {
  /** reveal requests of this turn, by worker and batch: one message each */
  readonly reveals = new Map<string, RevealGroup>()
  /** holds this turn posted, by worker */
  readonly posted = new Map<string, PostedHold[]>()
  /** the host where each paid worker did the work, since it may have disconnected */
  readonly hostsPaid = new Map<string, string>()
  /** workers that may get a receipt at the end of the turn */
  readonly receiptsDue = new Set<string>()
  /** by user and app class; see verification/pipeline/audits.ts */
  readonly contradicted = new Map<string, ReadonlyMap<string, number>>()
  /** workers that finished a lease, changed their offer or were drawn as verifiers; may contain duplicates */
  readonly woken: string[] = []
  /** see scheduling/pool-scans.ts */
  isScanDue = false
  readonly #dirtyChunks = new Map<Chunk, Job>()
  readonly #dirtyJobs = new Set<Job>()

  /** Queues a reveal request. Requests are grouped by worker and batch, and sent at the end of the turn. */
  askReveal(worker: string, batch: string, item: RevealItem, { drawFollows = false } = {}): void {
    const key = `${worker} ${batch}`
    const asked = this.reveals.getOrInsertComputed(key, () => ({ worker, drawFollows, items: [] }))
    asked.items.push(item)
  }

  /** Applies a command to the ledger. Its writes join this turn's batch. */
  book(command: Omit<Booking, 'at' | 'incarnation'>): void {
    const booking = Object.assign({}, command, { at: this.date, incarnation: this.state.incarnation })
    const { entry, writes } = this.state.ledger.apply(booking)
    this.write(...writes)
    for (const transfer of entry?.transfers ?? []) this.#collectPost(transfer)
  }

  /** Signs the state of the ledger, in the same batch. */
  checkpoint(): void {
    const { ledger, signer } = this.state
    this.write(...ledger.takeCheckpoint(this.now, signer))
    this.effects.push({ kind: 'checkpointed', seq: ledger.head.seq })
  }

  #collectPost({ kind, holdId, credit, amount }: EntryTransfer): void {
    if (kind !== 'post' || holdId === undefined || !credit.startsWith(PEER)) return
    const worker = credit.slice(PEER.length)
    const holds = this.posted.getOrInsert(worker, [])
    holds.push({ holdId, amount: BigInt(amount) })
  }

  saveChunk(job: Job, chunk: Chunk): void {
    this.#dirtyChunks.set(chunk, job)
    this.#dirtyJobs.add(job)
  }

  changedChunks(job: Job): readonly Chunk[] {
    if (!this.#dirtyJobs.has(job)) return []
    return [...this.#dirtyChunks.keys()].filter(chunk => job.chunks[chunk.index] === chunk)
  }

  #saveLongLists({ record }: Job, { index, attempts }: Chunk): void {
    const { longLists } = this.state
    for (const attempt of attempts) {
      const { epoch, result } = attempt
      const files = longListOf(attempt)
      if (result === undefined || files === undefined || longLists.get(result) === files) continue
      this.write(LONG_LISTS.put([record.id, index, epoch], files))
      longLists.set(result, files)
    }
  }

  saveJob(job: Job): void {
    this.#dirtyJobs.add(job)
  }

  /** Deletes a job, overriding any other change to it in this turn. */
  deleteJob(id: string): void {
    this.state.jobs.delete(id)
    for (const job of this.#dirtyJobs) if (job.record.id === id) this.#dirtyJobs.delete(job)
    this.write(JOBS.delete(id), REMOVED.put(id, this.now))
    this.effects.push({ kind: 'changed', jobId: id })
  }

  saveReputation(reputation: WorkerReputation): void {
    const { reputations } = this.state
    // reinsert to maintain LRU order
    const isNew = !reputations.delete(reputation.peer)
    reputations.set(reputation.peer, reputation)
    this.write(REPUTATIONS.put(reputation.peer, reputation))
    if (isNew && reputations.size > MAX_REPUTATIONS && reputations.size % EVICTION_BATCH === 0) this.#evictReputations()
  }

  /** Evicts the least recently updated untrusted workers, those with strikes last. */
  #evictReputations(): void {
    const { reputations, workers, ownMachines, config } = this.state
    const isFull = reputations.size > HARD_MAX_REPUTATIONS
    let left = Math.min(EVICTION_BATCH, reputations.size - MAX_REPUTATIONS)
    for (const [peer, reputation] of reputations) {
      if (left === 0) return
      const isKnown = workers.has(peer) || ownMachines.has(peer) || config.trusted.has(peer)
      // only proven hosts are penalized, so host entries are few
      if (isKnown || ((!isFull || isHostName(peer)) && strikesInWindow(reputation, this.now) > 0)) continue
      reputations.delete(peer)
      this.write(REPUTATIONS.delete(peer))
      left--
    }
  }

  saveIncident(incident: Incident): void {
    const { incidents } = this.state
    incidents.push(incident)
    this.write(INCIDENTS.put(incidentKey(incident), incident))
    const oldest = incidents.length > MAX_INCIDENTS ? incidents.shift() : undefined
    if (oldest !== undefined) this.write(INCIDENTS.delete(incidentKey(oldest)))
  }

  /** All writes of the turn, one per key. */
  override writes(): Write[] {
    for (const [chunk, job] of this.#dirtyChunks) {
      // a restart of the partitioning has deleted it, or an open job has released it
      if (chunk.index >= job.record.chunkCount || (job.record.open && !(chunk.index in job.chunks))) continue
      this.#saveLongLists(job, chunk)
      this.write(CHUNKS.put([job.record.id, chunk.index], chunk))
    }
    for (const job of this.#dirtyJobs) {
      this.write(JOBS.put(job.record.id, job.record))
      this.effects.push({ kind: 'changed', jobId: job.record.id })
    }
    const writes = super.writes()
    for (const [chunk, job] of this.#dirtyChunks)
      if (job.chunks[chunk.index] === chunk) job.chunks[chunk.index] = compactChunk(job, chunk)
    this.#dirtyChunks.clear()
    this.#dirtyJobs.clear()
    return writes
  }
}

function incidentKey({ at, jobId, chunk, epoch }: Incident): readonly [number, string, number, number] {
  return [at, jobId, chunk, epoch]
}
