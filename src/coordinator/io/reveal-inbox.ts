import { createHash } from 'node:crypto'
import { Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { Limiter } from '../../limits/limiter.ts'
import { asNightshiftError, type ErrorCode, NightshiftError } from '../../model/errors.ts'
import { type FileRef, FileRefSchema } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import type { BlobRef, BlobStore } from '../../model/services.ts'
import { jobFinal } from '../../model/states.ts'
import { type AttemptId, attemptKey } from '../../model/task.ts'
import { refFromWire, refToWire } from '../../protocol/codec.ts'
import { type Message, type Ref, Reveal } from '../../protocol/control.ts'
import type { ReceivedFrame } from '../../protocol/transport.ts'
import { rest } from '../../util/breaks.ts'
import { deadline } from '../../util/deadline.ts'
import { hex } from '../../util/hex.ts'
import { type Attempt, hostOf, listSize, mayShowAtOnce } from '../attempt.ts'
import type { CoordinatorEvent } from '../events.ts'
import { findAttempt } from '../scheduling/attempts.ts'
import { isNamed } from '../../verification/trust.ts'
import { chunksAt } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { SHORT_LIST } from '../tables.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

/** What only the sender can have caused; everything else is no reason to strike anyone. */
const THEIR_FAULT: readonly ErrorCode[] = ['NS_E_BLOB_CORRUPT', 'NS_E_PROTOCOL', 'NS_E_TOO_LARGE']

/** Reveals of one worker whose small files are stored at a time. */
const INLINE_AT_A_TIME = 64
/** Lists of result files of one worker that are fetched at a time. */
const LISTS_OF_ONE = 1
/** Lists that are read into memory at a time: of all strangers, and of all workers that the owner named. */
const LISTS_OF_ALL = 4

/** Files of results that nothing is decided on yet: their lists are in memory, and strangers may disagree for long. */
const MOST_UNDECIDED_FILES = LIMITS.unverifiedFiles
/**
 * A host may have so many in short lists even then, and named workers together in any. Not more: each can have
 * thousands of results of each job.
 */
const SURE_OF_HOST = MOST_UNDECIDED_FILES / 16
/** A list of this size takes little more than its attempt does. */
const TINY_LIST = 16

/**
 * Posts the messages of a frame in order. Content that a reveal carries or points to is stored and verified first, so
 * that the core handles content by hash only. Limits on each worker keep one that reveals a lot from delaying others.
 */
export class RevealInbox {
  readonly #io: CoordinatorIo
  readonly #inlineReveals = new Limiter(INLINE_AT_A_TIME)
  readonly #listReveals = new Limiter(LISTS_OF_ONE)
  /** reveals being completed, by worker and attempt: when they came, milliseconds, and the host of their lease */
  readonly #coming = new Map<string, { readonly at: number; readonly host: string }>()
  readonly #lists: ResultLists
  /** files that may still come from any host before the undecided ones are counted again */
  #sureRoom = 0

  constructor(io: CoordinatorIo) {
    this.#io = io
    this.#lists = new ResultLists(io)
  }

  receive(frame: ReceivedFrame): void {
    for (const message of frame.messages) {
      const reveal = message.reveal
      if (reveal?.fileList !== undefined) {
        // thousands can wait for their lists, and each hash keeps all of the message that it came in, padding too
        const bare = Reveal.decode(new Uint8Array(Reveal.encode(reveal)))
        this.#accept(frame.peer, { reveal: bare }, bare)
      } else if (reveal !== undefined && (isListAbove(TINY_LIST, reveal) || carriesContent(reveal)))
        this.#accept(frame.peer, message, reveal)
      else this.#io.post({ kind: 'message', peer: frame.peer, message })
    }
  }

  /** Content is stored once, and only for a result that was asked for. */
  #accept(peer: string, message: Message, reveal: Reveal): void {
    const { attempt } = reveal
    const found = findAttempt(this.#io.state, peer, attempt)
    if (attempt === undefined || found === undefined || !isExpected(found.attempt)) return
    const key = `${peer}/${attemptKey(attempt)}`
    if (this.#coming.has(key)) return
    // a worker that has left, or came back in another role, is forgotten: each of its keys would count as a host
    this.#coming.set(key, { at: this.#io.clock.now(), host: hostOf(found.attempt) })
    this.#io.post({ kind: 'reveal-coming', peer, attempt })
    const limiter = reveal.fileList === undefined ? this.#inlineReveals : this.#listReveals
    void limiter.run(peer, async () => await this.#complete(peer, message, reveal, attempt, key))
  }

  /**
   * Never rejects. A reveal whose content is not what it says is handed on unopened: with a nonce that fits nothing.
   */
  async #complete(peer: string, message: Message, reveal: Reveal, attempt: AttemptId, key: string): Promise<void> {
    const { blobs, log } = this.#io
    const post = (event: Extract<CoordinatorEvent, { readonly kind: 'message' | 'reveal-lost' }>): void => {
      // from here on it may be asked for, and come, again
      this.#coming.delete(key)
      this.#io.post(event)
    }
    try {
      this.#takeRoom(peer, reveal, reveal.files)
      const { fileList } = reveal
      const files = fileList === undefined ? reveal.files : await this.#filesOf(peer, attempt, fileList, key)
      // the lists of other keys may have come meanwhile
      if (fileList !== undefined) this.#takeRoom(peer, reveal, files)
      // all must have ended before the locks of a job that is over go
      const puts = await Promise.allSettled(
        files.map(async ({ content }) => {
          if (content === undefined || content.inline.length === 0) return
          const sha256 = hex(content.sha256)
          await this.#io.locks.lock(sha256, attempt.jobId)
          await blobs
            .put(content.inline, { expect: sha256 })
            .then(() => this.#io.locks.given.add(attempt.jobId, sha256), unlessFull)
        })
      )
      for (const put of puts) if (put.status === 'rejected') throw put.reason
      post({ kind: 'message', peer, message: { ...message, reveal: { ...reveal, files } } })
    } catch (error) {
      const { code, message: why } = asNightshiftError(error)
      log.warn({ peer, code, why }, 'a revealed result could not be read')
      // it is asked for again then: the worker did its part, and must not lose its pay
      if (code === 'NS_E_DISK') await this.#io.reserve.room()
      if (THEIR_FAULT.includes(code))
        post({ kind: 'message', peer, message: { ...message, reveal: { ...reveal, nonce: new Uint8Array(32) } } })
      else post({ kind: 'reveal-lost', peer, attempt })
    }
    this.#unlockIfEnded(attempt.jobId)
  }

  /** To count takes a look at all chunks under way: too much for each result of a large job. */
  #takeRoom(peer: string, reveal: Reveal, files: Reveal['files']): void {
    if (!isListAbove(TINY_LIST, reveal)) return
    if (this.#sureRoom <= 0) this.#sureRoom = requireRoomForList(this.#io.state, peer, reveal)
    this.#sureRoom -= listSize(files)
  }

  async #filesOf(peer: string, attempt: AttemptId, list: Ref, key: string): Promise<Reveal['files']> {
    // the time in line counts: hundreds of lists that come slowly, one after the other, would keep a job for hours
    const { at = 0, host = peer } = this.#coming.get(key) ?? {}
    const leftMs = at + FETCH_MS - this.#io.clock.now()
    if (leftMs <= 0) throw new NightshiftError('NS_E_UNREACHABLE', 'the lists before it took all the time')
    const files = await this.#lists.fetch({ peer, host, attempt }, refFromWire(list), leftMs)
    return files.map(file => ({ path: file.path, content: refToWire(file) }))
  }

  /** What came too late for its job goes with other leftovers: only that pass knows who else needs it. */
  #unlockIfEnded(jobId: string): void {
    const { state, locks } = this.#io
    const ended = state.jobs.get(jobId)?.record.state
    if (ended === undefined || jobFinal(ended)) locks.releaseJob(jobId)
  }
}

/** What a full disk does not take now is fetched when its result counts. */
function unlessFull(error: unknown): void {
  if (asNightshiftError(error).code !== 'NS_E_DISK') throw error
}

/**
 * A host has only as many files waiting for a decision as it leaves to all others. Users count apart: a member can
 * leave those of an honest host undecided for good.
 * @returns how many more files leave room for any host
 * @throws NS_E_UNREACHABLE when it has more
 */
function requireRoomForList(state: CoordinatorState, peer: string, reveal: Reveal): number {
  const found = findAttempt(state, peer, reveal.attempt)
  const host = hostOf(found?.attempt ?? { peer })
  let [all, ofNamed, ofHost, forOthers] = [0, 0, 0, 0]
  for (const job of state.openJobs)
    for (const { attempts } of chunksAt(job, job.active))
      for (const attempt of attempts) {
        const size = attempt.result?.files === undefined ? 0 : listSize(attempt.result.files)
        all += size
        if (size > 0 && isNamed(state, attempt.worker)) ofNamed += size
        if (attempt.trusted || hostOf(attempt) !== host) continue
        ofHost += size
        if (found !== undefined && job.record.user !== found.job.record.user) forOthers += size
      }
  // five hosts can take all the room, and the owner's machines could then show no long list, in whatever job
  const isSure =
    (ofHost <= SURE_OF_HOST && !isListAbove(SHORT_LIST, reveal)) || (ofNamed <= SURE_OF_HOST && isNamed(state, peer))
  if (isSure || ofHost - forOthers <= MOST_UNDECIDED_FILES - all) return MOST_UNDECIDED_FILES / 2 - all
  throw new NightshiftError('NS_E_UNREACHABLE', 'its list has to wait: too many files wait for a decision', {
    remedy: 'it is asked for again; if that does not help, let tasks write fewer files'
  })
}

function isExpected(attempt: Attempt): boolean {
  return mayShowAtOnce(attempt) || (attempt.state === 'COMMITTED' && attempt.reveal.askedAt !== undefined)
}

function isListAbove(size: number, { fileList, files }: Reveal): boolean {
  return fileList !== undefined || listSize(files) > size
}

function carriesContent(reveal: Reveal): boolean {
  return reveal.files.some(file => file.content !== undefined && file.content.inline.length > 0)
}

/** Of the lists of one host that wait on the disk for their turn. They stay when their keys have left. */
const MOST_WAITING_BYTES = LIMITS.queuedResultListBytes
/** It is a record of the database for each worker that showed it, and several lists are written at a time. */
const LIST_COPIES = 16
/** It must be here so soon after its result was shown. */
const FETCH_MS = 60_000
/**
 * To read a list, check it and write it down keeps the node from all else for about an eighth of this, milliseconds for
 * each file. Others have their turn before the next one.
 */
const REST_MS_PER_FILE = 0.1
/** So many bytes count as a file, where that makes more: a long path with many accents takes as long as thirty. */
const FILE_BYTES = 200
const MARK_BYTES = 16
const FileList = Type.Array(FileRefSchema, { maxItems: LIMITS.resultFiles })

/** Who has shown a list, from which host it had the lease, and for what. */
interface Shown {
  readonly peer: string
  readonly host: string
  readonly attempt: AttemptId
}

/**
 * Fetches lists of result files. A list is kept with its attempt, and is content only until it was read. It has random
 * bytes before it there: under the hash that its worker names, the output of a job could be removed in its place.
 */
class ResultLists {
  readonly #io: CoordinatorIo
  /** Taken after the download. Trusted workers have their own scope, as a long list takes ten seconds. */
  readonly #readers = new Limiter(LISTS_OF_ALL)
  /** strangers of one host take one place together */
  readonly #hosts = new Limiter(1)
  readonly #queuedBytes = new Limiter(MOST_WAITING_BYTES)

  constructor(io: CoordinatorIo) {
    this.#io = io
  }

  /**
   * @throws NS_E_TOO_LARGE, NS_E_PROTOCOL or NS_E_BLOB_CORRUPT for what the worker is to blame for, others when it
   * could not be had
   */
  async fetch({ peer, host, attempt }: Shown, ref: BlobRef, mostMs: number): Promise<readonly FileRef[]> {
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
      const list = marked(random.bytes(MARK_BYTES), data instanceof Uint8Array ? [data] : data, ref)
      kept = (await content.put(list, { signal: options?.signal, maxBytes: MARK_BYTES + ref.size })).sha256
      return ref
    }
    try {
      await transport.fetch(peer, ref, { has: () => Promise.resolve(false), put }, deadline(mostMs))
      return await this.#inTurn(host, ref.size, async () => {
        // those of keys that have left would keep the turn of their host, and a place of all, for a quarter of an hour
        if (findAttempt(state, peer, attempt) === undefined)
          throw new NightshiftError('NS_E_ABORTED', 'its lease has ended while it waited')
        const parts: Uint8Array[] = []
        for await (const part of blobs.open(kept, { start: MARK_BYTES })) parts.push(part)
        let files: readonly FileRef[] = []
        try {
          files = parseResultList(Buffer.concat(parts).toString('utf8'))
          return files
        } finally {
          // also for one that is refused: its last byte may be the first wrong one
          await rest(Math.min(LIMITS.resultFiles, Math.max(files.length, ref.size / FILE_BYTES)) * REST_MS_PER_FILE)
        }
      })
    } finally {
      content.close()
      if (kept !== '') await blobs.delete(kept)
    }
  }

  async #inTurn<T>(host: string, bytes: number, read: () => Promise<T>): Promise<T> {
    const release = this.#queuedBytes.tryReserve(host, bytes)
    if (release === undefined)
      throw new NightshiftError('NS_E_UNREACHABLE', 'too many lists of its host wait to be read')
    // a named worker is a host by itself
    const scope = isNamed(this.#io.state, host) ? 'trusted' : 'untrusted'
    return await this.#hosts.run(host, async () => await this.#readers.run(scope, read)).finally(release)
  }
}

/** @throws NS_E_BLOB_CORRUPT at the end, when the list is not the one that was named */
async function* marked(
  mark: Uint8Array,
  list: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  { sha256 }: BlobRef
): AsyncGenerator<Uint8Array> {
  yield mark
  const hash = createHash('sha256')
  for await (const part of list) {
    hash.update(part)
    yield part
  }
  if (hash.digest('hex') !== sha256)
    throw new NightshiftError('NS_E_BLOB_CORRUPT', `a list of result files has not the SHA-256 ${sha256} that was said`)
}

/** One file as workers write it, with the mark before it. A character of a path may be written as six. */
const LISTED_FILE = /[[,]\{(?:"(?:path|size|sha256)":(?:\d{1,16}|"(?:[^"\\]|\\.){0,6144}")[,}]){3}/gy

/** Other JSON of this size, such as millions of empty objects, takes minutes and gigabytes to parse. */
function hasOnlyFiles(text: string): boolean {
  let [files, end] = [0, 0]
  for (const [file] of text.matchAll(LISTED_FILE)) {
    if (++files > LIMITS.resultFiles) return false
    end += file.length
  }
  return text.length - end <= '[]'.length
}

/** Throws NS_E_PROTOCOL for a text that is no list of result files. */
export function parseResultList(text: string): readonly FileRef[] {
  let list: unknown
  try {
    list = hasOnlyFiles(text) ? JSON.parse(text) : undefined
  } catch {
    list = undefined
  }
  if (!Value.Check(FileList, list)) throw new NightshiftError('NS_E_PROTOCOL', 'a list of result files is malformed')
  return list
}
