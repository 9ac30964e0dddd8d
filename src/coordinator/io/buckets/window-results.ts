// A result of a direct job counts as stored once the bucket has confirmed it, or once it is durable in the window. So
// a worker is paid even if the destination is down.
import { createReadStream } from 'node:fs'
import { ignoredFileTest } from '../../../data/compare/rules.ts'
import { removeFile } from '../../../fs/remove-tree.ts'
import { MIN_SIGNED_BYTES } from '../../../model/direct.ts'
import { type FileRef, totalSize } from '../../../model/files.ts'
import { LIMITS } from '../../../model/limits.ts'
import type { PutOptions } from '../../../model/services.ts'
import { jobFinal } from '../../../model/states.ts'
import { MIB } from '../../../model/units.ts'
import { attemptsIn } from '../../attempt.ts'
import { type Chunk, isStored, type Job, type JobRecord } from '../../job-state.ts'
import { RESULTS } from '../../tables.ts'
import type { StorageIo } from '../storage-io.ts'
import { acquireUploadPermit } from '../user-permits.ts'
import { fateOf, type ResultFacts } from './result-fate.ts'
import type { Staging } from './staging.ts'
import type { WindowFile, WindowFiles } from './window-files.ts'

/** Small results stay on the coordinator until delivery, which takes fewer requests, but only this much of them. */
const KEPT_BYTES = 48 * MIB
const READ_BYTES = 256 * 1024

/** The files of a chunk's result that go to the bucket. Files that are not verified are never delivered. */
export function stagedAmong({ spec, chunkCount }: JobRecord, files: readonly FileRef[]): readonly FileRef[] {
  const share = KEPT_BYTES / chunkCount / files.length
  const minBytes = Math.max(LIMITS.inlineBytes + 1, Math.min(MIN_SIGNED_BYTES, share))
  const large = files.filter(({ size }) => size >= minBytes)
  if (large.length === 0) return large
  const isIgnored = ignoredFileTest(spec)
  return large.filter(({ path }) => !isIgnored(path))
}

interface Slot {
  readonly files: Map<string, WindowFile & { readonly isOnWorker?: boolean }>
  /** the hashes that each running step has used */
  readonly steps: Set<Set<string>>
  /** the decision that the files were last tidied for, or are being tidied for. A step's use of any file resets it */
  tidied?: { readonly decision: string; isDone: boolean }
}

/** The results of a direct job that are on the coordinator's disk. */
export class WindowResults {
  /** resolves once it has what an earlier process left */
  readonly recovered: Promise<void>
  readonly #io: StorageIo
  readonly #job: Job
  readonly #files: WindowFiles
  readonly #staging: Staging
  readonly #slots = new Map<number, Slot>()

  constructor(io: StorageIo, job: Job, files: WindowFiles, staging: Staging) {
    this.#io = io
    this.#job = job
    this.#files = files
    this.#staging = staging
    this.recovered = jobFinal(job.record) ? Promise.resolve() : this.#recover()
    // its users get the error
    this.recovered.catch(() => undefined)
  }

  async #recover(): Promise<void> {
    for (const [chunk, file] of await this.#files.recover()) this.#slotOf(chunk).files.set(file.sha256, file)
  }

  get isEmpty(): boolean {
    return this.#slots.size === 0
  }

  /** Runs a step. Inputs and results of the chunk that it passes to `pin` stay here until it ends. */
  async withPins<T>(chunk: number, step: (pin: (sha256: string) => void) => Promise<T>): Promise<T> {
    await this.recovered
    const slot = this.#slotOf(chunk)
    const pins = new Set<string>()
    slot.steps.add(pins)
    try {
      return await step(sha256 => {
        pins.add(sha256)
        delete slot.tidied
      })
    } finally {
      slot.steps.delete(pins)
      delete slot.tidied
      this.#dropIfEmpty(chunk)
    }
  }

  isPinned(chunk: number, sha256: string): boolean {
    return [...(this.#slots.get(chunk)?.steps ?? [])].some(pins => pins.has(sha256))
  }

  /** @param chunk default: any */
  find(sha256: string, chunk?: number): WindowFile | undefined {
    if (chunk !== undefined) return this.#slots.get(chunk)?.files.get(sha256)
    for (const { files } of this.#slots.values()) if (files.has(sha256)) return files.get(sha256)
    return undefined
  }

  /** @param pin called before anything can delete the file */
  async put(
    chunk: number,
    data: AsyncIterable<Uint8Array>,
    options: PutOptions,
    pin: (sha256: string) => void
  ): Promise<WindowFile> {
    const file = await this.#files.putResult(chunk, data, options)
    const { files } = this.#slotOf(chunk)
    const known = files.get(file.sha256)
    // only a transfer knows the hash beforehand
    const isOnWorker = options.expect !== undefined && (known === undefined || known.isOnWorker === true)
    files.set(file.sha256, { ...(known ?? file), isOnWorker })
    pin(file.sha256)
    if (known !== undefined) await removeFile(file.hostPath)
    return known ?? file
  }

  /** The chunks that need `tidy`, with the size of their files. */
  due(isDiskLow: boolean): readonly { readonly chunk: number; readonly bytes: number }[] {
    return [...this.#slots].flatMap(([chunk, { files, tidied }]) => {
      const state = this.#job.chunks[chunk]
      const isTidy = tidied?.isDone === true && tidied.decision === decisionOf(state)
      const isDue = phaseOf(state) === 'settled' || (isDiskLow && phaseOf(state) === 'undecided')
      return files.size > 0 && isDue && !isTidy ? { chunk, bytes: totalSize([...files.values()]) } : []
    })
  }

  /** Carries out the fate of each of a chunk's files. Deletes none if the chunk or its steps change meanwhile. */
  async tidy(index: number, isDiskLow: boolean, signal: AbortSignal): Promise<void> {
    const { record, chunks } = this.#job
    const chunk = chunks[index]
    const slot = this.#slotOf(index)
    const pass = { decision: decisionOf(chunk), isDone: false }
    slot.tidied = pass
    const [phase, files] = [phaseOf(chunk), [...slot.files.values()]]
    const supporters = isStored(chunk) ? attemptsIn(chunk, 'VERIFIED', 'REVEALED') : []
    const equivalent = hashesOf(supporters.flatMap(({ result }) => result.files ?? []))
    // a step may have reported them as stored
    await this.#io.caughtUp()
    const result = (await RESULTS.get(this.#io.store, [record.id, index])) ?? []
    const [accepted, staged] = [hashesOf(result), hashesOf(stagedAmong(record, result))]
    const leaving: WindowFile[] = []
    for (const file of files) {
      const { sha256, size, isOnWorker = false } = file
      const role = accepted.has(sha256) ? 'accepted' : equivalent.has(sha256) ? 'equivalent' : 'other'
      const isLarge = role === 'accepted' ? staged.has(sha256) : size >= MIN_SIGNED_BYTES
      const isPinned = this.isPinned(index, sha256)
      const fate = fateOf({ chunk: phase, role, isLarge, isPinned, isOnWorker, isDiskLow })
      if (fate === 'stage') await this.#stage(file, signal)
      if (fate === 'store') await this.#store(file, signal)
      if (fate !== 'keep' && !this.isPinned(index, sha256)) leaving.push(file)
    }
    if (slot.tidied !== pass || pass.decision !== decisionOf(this.#job.chunks[index])) return
    pass.isDone = true
    for (const { sha256 } of leaving) {
      slot.files.delete(sha256)
      this.#io.locks.unaccepted.forget(sha256)
    }
    this.#dropIfEmpty(index)
    await Promise.all(leaving.map(async ({ hostPath }) => await removeFile(hostPath)))
  }

  /** Ends the charge to the senders of the files, whose directory is about to be deleted. */
  forget(): void {
    for (const { files } of this.#slots.values())
      for (const sha256 of files.keys()) this.#io.locks.unaccepted.forget(sha256)
  }

  async #stage(file: WindowFile, signal: AbortSignal): Promise<void> {
    if ((await this.#staging.find(file.sha256)) !== undefined) return
    const release = await acquireUploadPermit(this.#io, this.#job.record.user, file.size, signal)
    await this.#staging.upload(file, () => lazily(file), signal).finally(release)
  }

  async #store(file: WindowFile, signal: AbortSignal): Promise<void> {
    const { locks, blobs } = this.#io
    await locks.withStep(this.#job.record.id, blobs, async content => {
      await content.put(lazily(file), { expect: file.sha256, signal })
      await blobs.sync()
    })
  }

  #slotOf(chunk: number): Slot {
    return this.#slots.getOrInsertComputed(chunk, () => ({ files: new Map(), steps: new Set() }))
  }

  #dropIfEmpty(chunk: number): void {
    const { files, steps } = this.#slotOf(chunk)
    if (files.size + steps.size === 0) this.#slots.delete(chunk)
  }
}

function phaseOf(chunk: Chunk | undefined): ResultFacts['chunk'] {
  if (chunk?.state === 'ACTIVE' || chunk?.state === 'PENDING') return 'undecided'
  return chunk?.state === 'DECIDED' || chunk?.state === 'FAILED' || isStored(chunk) ? 'settled' : 'arriving'
}

const decisionOf = (chunk: Chunk | undefined): string => `${chunk?.state} ${chunk?.epoch} ${chunk?.storedAt}`
const hashesOf = (files: readonly FileRef[]): ReadonlySet<string> => new Set(files.map(({ sha256 }) => sha256))

/** Opens the file only if it is read. */
async function* lazily(file: WindowFile): AsyncGenerator<Uint8Array> {
  yield* createReadStream(file.hostPath, { highWaterMark: READ_BYTES })
}
