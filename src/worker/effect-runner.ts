import { chargedFor } from './billing/accounts.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { BlobStore, DurableBlobStore } from '../model/services.ts'
import type { Executor } from '../model/task.ts'
import type { Message, Ref } from '../protocol/control.ts'
import type { ReceivedFrame, Transport } from '../protocol/transport.ts'
import type { ContentLocks } from '../storage/content-locks.ts'
import type { ContentProvenance } from '../storage/content-provenance.ts'
import { abortable } from '../util/deadline.ts'
import { RateLimitedLog } from '../util/rate-limited-log.ts'
import type { Logger } from '../util/logger.ts'
import type { LeasedTask } from './attempts.ts'
import type { Admission, AdmissionLimits } from './owner/admission.ts'
import type { Allowance } from './owner/allowance.ts'
import type { PriceRequest, PriceResponse } from './pricing.ts'
import { type WorkerEvent, type WorkerState, type WorkerTurn, type TaskResult } from './state.ts'
import type { TaskHook, TaskRunner } from './task-runner.ts'

interface EffectServices {
  readonly blobs: DurableBlobStore
  readonly locks: ContentLocks
  readonly transport: Pick<Transport, 'send' | 'disconnect'>
  readonly runner: TaskRunner
  readonly admission: Admission
  readonly executors: ReadonlyMap<string, Executor>
  readonly hook: TaskHook
  readonly log: Logger
  /** awaited between the end of a task and its report */
  readonly beforeResult?: (result: TaskResult, task: LeasedTask) => Promise<void>
  /** needed if the owner's rules can name a price script */
  readonly runPriceScript?: (question: PriceRequest, signal: AbortSignal) => Promise<PriceResponse>
  /** whether an attempt references this blob */
  readonly isNeeded: (sha256: string, size?: number) => boolean
  readonly post: (event: WorkerEvent) => void
}

const DELETE_CONCURRENCY = 32

/** Executes a turn's effects: sends messages, runs and cancels tasks, deletes content. */
export class WorkerEffectRunner {
  readonly #services: EffectServices
  readonly #notes: RateLimitedLog
  readonly #tasks = new Map<string, { readonly abort: AbortController; readonly done: Promise<void> }>()
  readonly #priceScripts = new Set<Promise<void>>()
  readonly #closing = new AbortController()

  constructor(services: EffectServices) {
    this.#services = services
    this.#notes = new RateLimitedLog(services.log)
  }

  /** Call it once the turn's writes are on disk. */
  async runEffects(turn: WorkerTurn): Promise<void> {
    const { hook, transport } = this.#services
    const withFiles = turn.sends.filter(({ message }) => (message.reveal?.files.length ?? 0) > 0)
    await Promise.all(withFiles.map(async ({ message }) => await this.#addInlineContent(message)))
    for (const { peer, message } of turn.sends) if (hook.maySend?.(message) !== false) transport.send(peer, message)
    for (const effect of turn.effects) this.#runEffect(effect)
  }

  /** Inlines small results in the reveal, saving the coordinator a fetch. */
  async #addInlineContent(message: Message): Promise<void> {
    const files = message.reveal?.files ?? []
    const total = files.reduce((sum, file) => sum + (file.content?.size ?? 0), 0)
    if (total === 0 || total > LIMITS.inlineBytes || files.length > LIMITS.inlineFiles) return
    for (const { content } of files) {
      if (content === undefined || content.size === 0) continue
      const sha256 = content.sha256.toHex()
      const data = await this.#services.blobs.content(sha256).catch(() => undefined)
      if (data instanceof Uint8Array) content.inline = Uint8Array.from(data)
    }
  }

  #runEffect(effect: WorkerTurn['effects'][number]): void {
    const { locks, runner, transport } = this.#services
    switch (effect.kind) {
      case 'run':
        return this.#runTask(effect.key, effect.task)
      case 'cancel':
        return this.#tasks
          .get(effect.key)
          ?.abort.abort(new NightshiftError('NS_E_ABORTED', 'the coordinator recalled the task'))
      case 'withdraw':
        return runner.withdraw(effect.key, effect.why)
      case 'stop':
        return runner.stop(effect.key, effect.why)
      case 'note':
        return this.#notes.write(effect.level, effect.about, effect.text)
      case 'forget':
        return this.#deleteContent(effect.hashes)
      case 'allow':
        return this.#setAllowance(effect.allowance)
      case 'expect-task':
        return this.#expectTask(effect.platform, effect.appHash)
      case 'doubt-cache':
        return runner.doubtCache(effect.coordinator)
      case 'price':
        return this.#askPrice(effect.question)
      case 'release':
        return locks.unlock(effect.key)
      case 'disconnect':
        return transport.disconnect(effect.peer, effect.why)
    }
  }

  #runTask(key: string, task: LeasedTask): void {
    const abort = new AbortController()
    const done = this.#services.runner.run(key, task, abort.signal).then(async result => {
      if (this.#services.beforeResult !== undefined) await this.#services.beforeResult(result, task)
      this.#tasks.delete(key)
      this.#services.post({ kind: 'task-done', key, result, content: this.#services.locks.lockedBy(key) })
    })
    this.#tasks.set(key, { abort, done })
  }

  /** Bounded concurrency: a coordinator can release a million files at once, which would exhaust memory. */
  #deleteContent(hashes: readonly string[]): void {
    const left = hashes.values()
    const deleteNext = async (): Promise<void> => {
      for (const sha256 of left) if (!this.#closing.signal.aborted) await this.#deleteOne(sha256)
    }
    for (let i = 0; i < DELETE_CONCURRENCY; i++) void deleteNext()
  }

  async #deleteOne(sha256: string): Promise<void> {
    const { blobs, isNeeded, locks, log } = this.#services
    await locks
      .delete(sha256, async it => {
        // unreadable blobs are deleted too
        const size = await blobs.size(it).catch(() => 0)
        // recheck: a lease may be waiting for it, or it was stored again
        if (size !== undefined && !isNeeded(it, size)) await blobs.delete(it)
      })
      .catch((error: unknown) => log.warn({ sha256, why: errorMessage(error) }, 'content could not be removed'))
  }

  #setAllowance(allowance: Allowance & AdmissionLimits): void {
    const { admission, executors, log, runner } = this.#services
    admission.set(allowance)
    runner.evictUnusedBundles()
    for (const executor of executors.values()) {
      // keep no sandbox ready while suspended
      executor
        .setSuspended?.(allowance.suspended)
        .catch((error: unknown) =>
          log.warn(
            { platform: executor.platform, why: errorMessage(error) },
            'a sandbox could not be suspended or resumed'
          )
        )
    }
  }

  #expectTask(platform: string, appHash: string): void {
    const { executors, log } = this.#services
    executors
      .get(platform)
      ?.expectTask?.(appHash)
      .catch((error: unknown) => log.warn({ platform, why: errorMessage(error) }, 'a sandbox could not be made ready'))
  }

  #askPrice(question: PriceRequest): void {
    const { runPriceScript } = this.#services
    if (runPriceScript === undefined) return
    const asked = runPriceScript(question, this.#closing.signal).then(answer => {
      this.#priceScripts.delete(asked)
      this.#services.post({ kind: 'priced', key: question.key, answer })
    })
    this.#priceScripts.add(asked)
  }

  /** Resolves when no task runs, or when the signal aborts. */
  async idle(signal: AbortSignal): Promise<void> {
    await abortable(this.#tasksDone(), signal).catch((error: unknown) => {
      if (!signal.aborted) throw error
    })
  }

  /** Aborts all tasks and price scripts. */
  async close(): Promise<void> {
    this.#closing.abort()
    await Promise.all(this.#priceScripts)
    for (const { abort } of this.#tasks.values())
      abort.abort(new NightshiftError('NS_E_ABORTED', 'the worker is shutting down'))
    await this.#tasksDone()
    await this.#services.runner.close()
  }

  async #tasksDone(): Promise<void> {
    await Promise.allSettled([...this.#tasks.values()].map(({ done }) => done))
  }
}

interface LeaseInboxInit {
  readonly state: Pick<WorkerState, 'coordinators' | 'unusedLeases'>
  readonly blobs: BlobStore
  readonly locks: ContentLocks
  readonly given: ContentProvenance
  readonly log: Logger
  readonly post: (event: WorkerEvent) => void
}

const MAX_CONCURRENT_STORES = 1024

/** Posts a frame's messages as events, first verifying and storing any input inlined in a lease. */
export class LeaseInbox {
  readonly #init: LeaseInboxInit
  readonly #notes: RateLimitedLog
  #storing = 0

  constructor(init: LeaseInboxInit) {
    this.#init = init
    this.#notes = new RateLimitedLog(init.log)
  }

  receive({ peer, messages }: ReceivedFrame): void {
    const { state, post } = this.#init
    const view = state.coordinators.get(peer)
    const isInDebt = state.unusedLeases.peek(chargedFor(state, peer))?.wasInDebt === true
    for (const message of messages) {
      const { attempt, input } = message.lease ?? {}
      if (input !== undefined && input.inline.length > 0) {
        if (view?.bids.has(attempt?.jobId ?? '') === true && !isInDebt && this.#storing < MAX_CONCURRENT_STORES) {
          void this.#store(peer, message, input)
          continue
        }
        // drop the inline copy: it is fetched if the lease is accepted, and needs no cleanup otherwise
        input.inline = new Uint8Array()
      }
      post({ kind: 'message', peer, message })
    }
  }

  async #store(peer: string, message: Message, { sha256, inline }: Ref): Promise<void> {
    const { blobs, locks, given, post } = this.#init
    const expect = sha256.toHex()
    this.#storing++
    try {
      // wait out a running deletion, which would swallow this lease's own later deletion and leak the blob
      await locks.lock(message, expect)
      await blobs.put(inline, { expect })
      given.add(peer, expect)
    } catch (error) {
      // the task will fetch the content by hash and report any failure
      this.#notes.write(
        'warn',
        { peer, why: errorMessage(error) },
        'a lease carried content that does not match its hash'
      )
    }
    locks.unlock(message)
    this.#storing--
    post({ kind: 'message', peer, message })
  }
}
