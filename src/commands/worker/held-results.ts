import { randomUUID } from 'node:crypto'
import { mkdirSync, statSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import type { CommandResult } from '../../model/command.ts'
import type { HeldCommand } from '../../protocol/commands.ts'
import { listNamesIfReadable, removeEntry } from '../shared/tree.ts'
import { tryReadJson } from '../../util/try-read.ts'
import type { JobLink } from './job-link.ts'

const OWNER_FILE = 'job.json'
const RESULT_FILE = /^result-\d+\.json$/

/** The incarnation of a job that the results belong to. */
export interface HeldJob {
  readonly peer: string
  readonly jobId: string
  readonly key: string
}

export interface FinishedCommand {
  readonly result: CommandResult
  readonly digest: string
  readonly busyMs: number
  readonly blobs: readonly string[]
  readonly blobDir: string
  /** `blobDir` is the coordinator's, which reads the blobs there and removes them */
  readonly isLocal: boolean
}

/** Sends a result after its blobs. */
export async function sendResult(
  link: JobLink,
  { result, busyMs, blobs, blobDir, isLocal }: FinishedCommand,
  { canWait = false, signal }: { readonly canWait?: boolean; readonly signal?: AbortSignal } = {}
): Promise<void> {
  const files = isLocal ? [] : blobs.map(blob => [blob, join(blobDir, blob)] as const)
  if (files.length === 0 || (await link.sendFiles(files, signal)))
    link.send({ type: 'result', result, busyMs }, { canWait })
}

/**
 * The results of a resumable job that its client has not acknowledged. They are in memory, and while the coordinator is
 * unreachable also on disk, where they outlast a restart of the worker.
 */
export class HeldResults {
  readonly job: HeldJob
  /** also holds the blobs and checkpoints of a job from another machine; see `createDirectory` */
  readonly dir: string
  readonly #commands = new Map<number, FinishedCommand>()
  readonly #onDisk = new Set<number>()
  #writing = Promise.resolve()
  #hasDirectory = false

  /** Reads what an earlier start has left in `root`, and removes what is torn or too old. */
  static load(root: string, isTooOld: (changedAt: number) => boolean): HeldResults[] {
    return listNamesIfReadable(root).flatMap(name => {
      const dir = join(root, name)
      const job = tryReadJson<HeldJob>(join(dir, OWNER_FILE))
      if (job === undefined || isTooOld(statSync(dir).mtimeMs)) {
        removeEntry(dir)
        return []
      }
      const held = new HeldResults(job, root, name)
      held.#hasDirectory = true
      for (const file of listNamesIfReadable(dir).filter(entry => RESULT_FILE.test(entry))) {
        const command = tryReadJson<FinishedCommand>(join(dir, file))
        if (command === undefined) continue
        held.#commands.set(command.result.seq, command)
        held.#onDisk.add(command.result.seq)
      }
      return held
    })
  }

  constructor(job: HeldJob, root: string, name: string = randomUUID()) {
    this.job = job
    this.dir = join(root, name)
  }

  createDirectory(): void {
    if (this.#hasDirectory) return
    mkdirSync(this.dir, { recursive: true, mode: 0o700 })
    writeFileSync(join(this.dir, OWNER_FILE), JSON.stringify(this.job))
    this.#hasDirectory = true
  }

  list(): HeldCommand[] {
    return [...this.#commands.values()].map(({ result: { seq, attempts, wallMs }, digest }) => ({
      seq,
      digest,
      attempt: attempts,
      ranMs: wallMs,
      unsavedMs: wallMs,
      isFinished: true
    }))
  }

  get(seq: number): FinishedCommand | undefined {
    return this.#commands.get(seq)
  }

  add(command: FinishedCommand): void {
    this.forget(command.result.seq)
    this.#commands.set(command.result.seq, command)
  }

  forget(seq: number): void {
    const command = this.#commands.get(seq)
    if (command === undefined) return
    this.#commands.delete(seq)
    if (this.#onDisk.delete(seq)) removeEntry(this.#fileOf(seq))
    if (!command.isLocal) for (const blob of command.blobs) removeEntry(join(command.blobDir, blob))
  }

  /** Writes the results that are only in memory. One that cannot be written stays there. */
  async persist(): Promise<void> {
    this.#writing = this.#writing.then(async () => {
      for (const [seq, command] of this.#commands)
        if (!this.#onDisk.has(seq)) await this.#write(command).catch(() => undefined)
    })
    await this.#writing
  }

  async remove(): Promise<void> {
    this.#commands.clear()
    await this.#writing
    if (this.#hasDirectory) removeEntry(this.dir)
  }

  async #write(command: FinishedCommand): Promise<void> {
    const { seq } = command.result
    // after a power cut, a result must not name blobs whose content is missing
    for (const blob of command.blobs) {
      const file = await open(join(command.blobDir, blob))
      await file.sync().finally(async () => await file.close())
    }
    if (this.#commands.get(seq) !== command) return
    this.createDirectory()
    this.#onDisk.add(seq)
    writeFileSync(this.#fileOf(seq), JSON.stringify(command))
  }

  #fileOf(seq: number): string {
    return join(this.dir, `result-${seq}.json`)
  }
}
