import { createHash } from 'node:crypto'
import { Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { Limiter } from '../../util/limits/limiter.ts'
import { asNightshiftError, type ErrorCode, NightshiftError } from '../../model/errors.ts'
import { allBytes, type FileRef, FileRefSchema } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import type { BlobRef, BlobStore } from '../../model/services.ts'
import { jobEnded } from '../../model/states.ts'
import { type AttemptId, attemptKey } from '../../model/task.ts'
import { refFromWire, refToWire } from '../../protocol/codec.ts'
import { type Message, type Ref, Reveal } from '../../protocol/control.ts'
import type { ReceivedFrame } from '../../protocol/transport.ts'
import { tryParseJson } from '../../util/json.ts'
import { rest } from '../../util/time-slicing.ts'
import { deadline } from '../../util/deadline.ts'
import { type Attempt, hostOf, listSize } from '../attempt.ts'
import type { CoordinatorEvent } from '../events.ts'
import { findAttempt } from '../scheduling/attempts.ts'
import { isOwnOrAllowlisted } from '../verification/trust.ts'
import { chunksAt } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { SHORT_LIST } from '../tables.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { attemptPolicy, mayRevealDirectly } from '../verification/attempt-policy.ts'

/** Errors attributable to the sender. No other error justifies a strike. */
const SENDER_ERRORS: readonly ErrorCode[] = ['NS_E_BLOB_CORRUPT', 'NS_E_PROTOCOL', 'NS_E_TOO_LARGE']

const INLINE_REVEALS_PER_WORKER = 64
/** Concurrent file list downloads per worker. */
const LIST_FETCHES_PER_WORKER = 1
/** File lists parsed concurrently, for untrusted and for allowlisted workers each. */
const MAX_LIST_READERS = 4

/** Limit on files in undecided results. Their lists are in memory, and disputes can last long. */
const MAX_UNDECIDED_FILES = LIMITS.unverifiedFiles
/**
 * Guaranteed beyond that limit: to each host for short lists, and to all allowlisted workers together for any. Bounded
 * because each can have thousands of results per job.
 */
const GUARANTEED_FILES = MAX_UNDECIDED_FILES / 16
/** A list this small adds little to its attempt's memory use. */
const TINY_LIST = 16

/**
 * Posts a frame's messages in order. A reveal's content is stored and verified first, so the core sees only hashes.
 * Per-worker limits prevent one worker from delaying the others.
 */
export class RevealInbox {
  readonly #io: CoordinatorIo
  readonly #inlineReveals = new Limiter(INLINE_REVEALS_PER_WORKER)
  readonly #listReveals = new Limiter(LIST_FETCHES_PER_WORKER)
  /** reveals in progress by worker and attempt: arrival time and the lease's host */
  readonly #pending = new Map<string, { readonly at: number; readonly host: string }>()
  readonly #lists: ResultLists
  /** files that can be admitted from any host before a recount */
  #headroom = 0

  constructor(io: CoordinatorIo) {
    this.#io = io
    this.#lists = new ResultLists(io)
  }

  receive(frame: ReceivedFrame): void {
    for (const message of frame.messages) {
      const reveal = message.reveal
      if (reveal?.fileList !== undefined) {
        // copy it: thousands can be queued, and each hash is a view that retains the whole message, padding included
        const bare = Reveal.decode(new Uint8Array(Reveal.encode(reveal)))
        this.#accept(frame.peer, { reveal: bare }, bare)
      } else if (reveal !== undefined && (isListAbove(TINY_LIST, reveal) || carriesContent(reveal)))
        this.#accept(frame.peer, message, reveal)
      else this.#io.post({ kind: 'message', peer: frame.peer, message })
    }
  }

  /** Ignores duplicate and unrequested reveals. */
  #accept(peer: string, message: Message, reveal: Reveal): void {
    const { attempt } = reveal
    const found = findAttempt(this.#io.state, peer, attempt)
    if (attempt === undefined || found === undefined || !isExpected(found.attempt)) return
    const key = `${peer}/${attemptKey(attempt)}`
    if (this.#pending.has(key)) return
    // use the lease's host: a disconnected worker is evicted, and each of its keys would then count as a host
    this.#pending.set(key, { at: this.#io.clock.now(), host: hostOf(found.attempt) })
    this.#io.post({ kind: 'reveal-coming', peer, attempt })
    const limiter = reveal.fileList === undefined ? this.#inlineReveals : this.#listReveals
    void limiter.run(peer, async () => await this.#complete(peer, message, reveal, attempt, key))
  }

  /** Never rejects. A reveal with invalid content is forwarded with a zero nonce, so that it fails its commitment. */
  async #complete(peer: string, message: Message, reveal: Reveal, attempt: AttemptId, key: string): Promise<void> {
    const { blobs, log } = this.#io
    const post = (event: Extract<CoordinatorEvent, { readonly kind: 'message' | 'reveal-lost' }>): void => {
      // allow the reveal to be requested and received again
      this.#pending.delete(key)
      this.#io.post(event)
    }
    try {
      this.#reserveQuota(peer, reveal, reveal.files)
      const { fileList } = reveal
      const files = fileList === undefined ? reveal.files : await this.#filesOf(peer, attempt, fileList, key)
      // other keys' lists may have arrived in the meantime
      if (fileList !== undefined) this.#reserveQuota(peer, reveal, files)
      // all writes must settle before a finished job's locks are released
      const puts = await Promise.allSettled(
        files.map(async ({ content }) => {
          if (content === undefined || content.inline.length === 0) return
          const sha256 = content.sha256.toHex()
          await this.#io.locks.lock(sha256, attempt.jobId)
          await blobs
            .put(content.inline, { expect: sha256 })
            .then(() => this.#io.locks.given.add(attempt.jobId, sha256), ignoreDiskFull)
        })
      )
      for (const put of puts) if (put.status === 'rejected') throw put.reason
      post({ kind: 'message', peer, message: { ...message, reveal: { ...reveal, files } } })
    } catch (error) {
      const { code, message: why } = asNightshiftError(error)
      log.warn({ peer, code, why }, 'a revealed result could not be read')
      // request it again once there is space: the worker must not lose its payment
      if (code === 'NS_E_DISK') await this.#io.reserve.waitForSpace()
      if (SENDER_ERRORS.includes(code))
        post({ kind: 'message', peer, message: { ...message, reveal: { ...reveal, nonce: new Uint8Array(32) } } })
      else post({ kind: 'reveal-lost', peer, attempt })
    }
    this.#unlockIfEnded(attempt.jobId)
  }

  /** Caches the headroom, because counting scans all active chunks. */
  #reserveQuota(peer: string, reveal: Reveal, files: Reveal['files']): void {
    if (!isListAbove(TINY_LIST, reveal)) return
    if (this.#headroom <= 0) this.#headroom = requireListQuota(this.#io.state, peer, reveal)
    this.#headroom -= listSize(files)
  }

  async #filesOf(peer: string, attempt: AttemptId, list: Ref, key: string): Promise<Reveal['files']> {
    // queue time counts, or hundreds of slow lists in sequence could stall a job for hours
    const { at = 0, host = peer } = this.#pending.get(key) ?? {}
    const leftMs = at + FETCH_TIMEOUT_MS - this.#io.clock.now()
    if (leftMs <= 0) throw new NightshiftError('NS_E_UNREACHABLE', 'the result list timed out in the queue')
    const files = await this.#lists.fetch({ peer, host, attempt }, refFromWire(list), leftMs)
    return files.map(file => ({ path: file.path, content: refToWire(file) }))
  }

  /** Leaves content that arrived after its job ended to garbage collection, which knows whether others use it. */
  #unlockIfEnded(jobId: string): void {
    const { state, locks } = this.#io
    const record = state.jobs.get(jobId)?.record
    if (record === undefined || jobEnded(record.state)) locks.releaseJob(jobId)
  }
}

/** Ignores a full disk: the file is fetched later if its result is accepted. */
function ignoreDiskFull(error: unknown): void {
  if (asNightshiftError(error).code !== 'NS_E_DISK') throw error
}

/**
 * Limits a host's undecided files to the capacity it leaves for others. Counted per user, since a member can leave an
 * honest host's results undecided indefinitely.
 * @returns how many more files can be admitted from any host
 * @throws NS_E_UNREACHABLE if the host is over its quota
 */
function requireListQuota(state: CoordinatorState, peer: string, reveal: Reveal): number {
  const found = findAttempt(state, peer, reveal.attempt)
  const host = hostOf(found?.attempt ?? { peer })
  let [all, ofAllowlisted, ofHost, forOthers] = [0, 0, 0, 0]
  for (const job of state.unfinishedJobs)
    for (const { attempts } of chunksAt(job, job.active))
      for (const attempt of attempts) {
        const size = attempt.result?.files === undefined ? 0 : listSize(attempt.result.files)
        all += size
        if (size > 0 && isOwnOrAllowlisted(state, attempt.worker)) ofAllowlisted += size
        if (!attemptPolicy(attempt).enforcesQuotas || hostOf(attempt) !== host) continue
        ofHost += size
        if (found !== undefined && job.record.user !== found.job.record.user) forOthers += size
      }
  // five hosts can exhaust the quota, which would block long lists from own workers in every job
  const isGuaranteed =
    (ofHost <= GUARANTEED_FILES && !isListAbove(SHORT_LIST, reveal)) ||
    (ofAllowlisted <= GUARANTEED_FILES && isOwnOrAllowlisted(state, peer))
  if (isGuaranteed || ofHost - forOthers <= MAX_UNDECIDED_FILES - all) return MAX_UNDECIDED_FILES / 2 - all
  throw new NightshiftError('NS_E_UNREACHABLE', 'result list deferred: too many files await verification', {
    remedy: 'it will be requested again; if this persists, write fewer files per task'
  })
}

function isExpected(attempt: Attempt): boolean {
  return mayRevealDirectly(attempt) || (attempt.state === 'COMMITTED' && attempt.reveal.askedAt !== undefined)
}

function isListAbove(size: number, { fileList, files }: Reveal): boolean {
  return fileList !== undefined || listSize(files) > size
}

function carriesContent(reveal: Reveal): boolean {
  return reveal.files.some(file => file.content !== undefined && file.content.inline.length > 0)
}

/** Per-host limit on lists queued on disk. They stay queued after their workers disconnect. */
const MAX_QUEUED_BYTES = LIMITS.queuedResultListBytes
/** Disk amplification: a list is stored per worker that revealed it, and several are written concurrently. */
const LIST_COPIES = 16
/** Download deadline, counted from the reveal. */
const FETCH_TIMEOUT_MS = 60_000
/**
 * Pause after each list so that other work can run. Parsing, validating and storing it blocks the event loop for about
 * an eighth of this.
 */
const PAUSE_MS_PER_FILE = 0.1
/** Bytes that count as one file, if that gives more: a long accented path costs as much as thirty short ones. */
const FILE_BYTES = 200
const SALT_BYTES = 16
const FileList = Type.Array(FileRefSchema, { maxItems: LIMITS.resultFiles })

/** The worker, lease host and attempt that a list came from. */
interface ListOrigin {
  readonly peer: string
  readonly host: string
  readonly attempt: AttemptId
}

/**
 * Fetches result file lists. A list is a temporary blob until parsed, and is then stored with its attempt. The blob
 * has a random prefix: under a worker-chosen hash, deleting it could delete a job's output.
 */
class ResultLists {
  readonly #io: CoordinatorIo
  /** Taken after the download. Trusted workers have their own scope, as a long list takes ten seconds. */
  readonly #readers = new Limiter(MAX_LIST_READERS)
  /** untrusted workers on one host share a permit */
  readonly #hosts = new Limiter(1)
  readonly #queuedBytes = new Limiter(MAX_QUEUED_BYTES)

  constructor(io: CoordinatorIo) {
    this.#io = io
  }

  /**
   * @throws NS_E_TOO_LARGE, NS_E_PROTOCOL or NS_E_BLOB_CORRUPT if the worker is at fault; other codes if the list is
   * unavailable
   */
  async fetch({ peer, host, attempt }: ListOrigin, ref: BlobRef, timeoutMs: number): Promise<readonly FileRef[]> {
    if (ref.size > LIMITS.resultListBytes)
      throw new NightshiftError(
        'NS_E_TOO_LARGE',
        `a list of result files of ${ref.size} bytes is over the limit of ${LIMITS.resultListBytes}`
      )
    const { state, blobs, locks, transport, reserve, random } = this.#io
    await reserve.admit(LIST_COPIES * ref.size)
    const content = locks.openStep(attempt.jobId, blobs)
    let kept = ''
    const put: BlobStore['put'] = async (data, options) => {
      const list = salted(random.bytes(SALT_BYTES), data instanceof Uint8Array ? [data] : data, ref)
      kept = (await content.put(list, { signal: options?.signal, maxBytes: SALT_BYTES + ref.size })).sha256
      return ref
    }
    try {
      await transport.fetch(peer, ref, { has: () => Promise.resolve(false), put }, deadline(timeoutMs))
      return await this.#withReadPermit(host, ref.size, async () => {
        // lists of departed workers could otherwise hold a host's permit and a global one for 15 minutes
        if (findAttempt(state, peer, attempt) === undefined)
          throw new NightshiftError('NS_E_ABORTED', 'the lease ended while its result list was queued')
        const list = await allBytes(blobs.open(kept, { start: SALT_BYTES }))
        let files: readonly FileRef[] = []
        try {
          files = parseResultList(list.toString('utf8'))
          return files
        } finally {
          // also for a rejected list, which may be valid up to its last byte
          await rest(Math.min(LIMITS.resultFiles, Math.max(files.length, ref.size / FILE_BYTES)) * PAUSE_MS_PER_FILE)
        }
      })
    } finally {
      content.close()
      if (kept !== '') await blobs.delete(kept)
    }
  }

  async #withReadPermit<T>(host: string, bytes: number, read: () => Promise<T>): Promise<T> {
    const release = this.#queuedBytes.tryReserve(host, bytes)
    if (release === undefined)
      throw new NightshiftError('NS_E_UNREACHABLE', 'too many result lists are queued for this host')
    // an allowlisted worker is its own host
    const scope = isOwnOrAllowlisted(this.#io.state, host) ? 'trusted' : 'untrusted'
    return await this.#hosts.run(host, async () => await this.#readers.run(scope, read)).finally(release)
  }
}

/** @throws NS_E_BLOB_CORRUPT at the end of the stream, on a hash mismatch */
async function* salted(
  salt: Uint8Array,
  list: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  { sha256 }: BlobRef
): AsyncGenerator<Uint8Array> {
  yield salt
  const hash = createHash('sha256')
  for await (const part of list) {
    hash.update(part)
    yield part
  }
  if (hash.digest('hex') !== sha256)
    throw new NightshiftError('NS_E_BLOB_CORRUPT', `a result list does not match its declared SHA-256 ${sha256}`)
}

/** One entry as workers serialize it, with its leading delimiter. An escaped path character takes up to six. */
const LISTED_FILE = /[[,]\{(?:"(?:path|size|sha256)":(?:\d{1,16}|"(?:[^"\\]|\\.){0,6144}")[,}]){3}/gy

/**
 * Checks the shape before parsing: other JSON of this size, such as millions of empty objects, takes minutes and
 * gigabytes.
 */
function hasOnlyFiles(text: string): boolean {
  let [files, end] = [0, 0]
  for (const [file] of text.matchAll(LISTED_FILE)) {
    if (++files > LIMITS.resultFiles) return false
    end += file.length
  }
  return text.length - end <= '[]'.length
}

/** @throws NS_E_PROTOCOL if the list is malformed */
export function parseResultList(text: string): readonly FileRef[] {
  const list = hasOnlyFiles(text) ? tryParseJson(text) : undefined
  if (!Value.Check(FileList, list)) throw new NightshiftError('NS_E_PROTOCOL', 'a list of result files is malformed')
  return list
}
