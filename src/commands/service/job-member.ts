import { randomUUID } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { JobMachine } from '../scheduler/task.ts'
import type { RunningOutput } from '../../model/command.ts'
import {
  type CoordinatorJobMessage,
  type OpenMessage,
  sendBlob,
  type Sender,
  type WorkerJobMessage
} from '../../protocol/commands.ts'
import { errorMessage } from '../../model/errors.ts'
import { BlockSender } from '../../protocol/block-compression.ts'
import { parseBlockKey } from '../../protocol/caller-files.ts'
import { removeEntry } from '../shared/tree.ts'
import { raceTimeout } from '../../util/deadline.ts'
import type { FileSource } from './project-files.ts'
import { TimeSlicer } from '../../util/time-slicing.ts'

const OUTPUT_TIMEOUT_MS = 2000

/** One connection of a worker to a job. */
export class JobMember {
  readonly machine: JobMachine
  readonly to: Sender<CoordinatorJobMessage>
  /** the commands that it brought along, until their results arrive */
  readonly adopted = new Set<number>()
  /** messages behind a request that waits for the snapshot to be checked */
  outbox: Promise<void> | undefined
  /** it sees the caller's file system, and gets no snapshot */
  hasView = false
  isClosed = false
  /** until the worker has echoed this, its messages are for an earlier job of the same id */
  #awaitedEcho: string | undefined
  #probeFile: string | undefined
  /** files go out one after the other, but a read does not wait for all prefetches */
  readonly #uploads = { read: Promise.resolve(), prefetch: Promise.resolve() }
  readonly #blocks: BlockSender
  readonly #slicer = new TimeSlicer()
  #output: PromiseWithResolvers<readonly RunningOutput[]> | undefined

  constructor(machine: JobMachine, to: Sender<CoordinatorJobMessage>) {
    this.machine = machine
    this.to = to
    this.#blocks = new BlockSender(to)
  }

  /** @param key of a resumable job */
  open(job: Pick<OpenMessage, 'spec' | 'origin' | 'view'>, key: string | undefined): void {
    const resumption = key === undefined ? undefined : { key, nonce: randomUUID() }
    this.#awaitedEcho = resumption?.nonce
    this.to.send({ type: 'open', ...job, resumption })
  }

  /** Whether a message is for this opening of the job. */
  accepts(message: WorkerJobMessage): boolean {
    if (message.type === 'opened' && message.nonce === this.#awaitedEcho) this.#awaitedEcho = undefined
    return this.#awaitedEcho === undefined
  }

  /** Asks the worker to look for a new file in `cwd`, which it finds only on a shared file system. */
  probe(cwd: string): void {
    const path = join(cwd, `.nightshift-${randomUUID()}`)
    writeFileSync(path, '', { flag: 'wx' })
    this.#probeFile = path
    this.to.send({ type: 'nonce', path })
  }

  endProbe(): void {
    if (this.#probeFile !== undefined) removeEntry(this.#probeFile)
    this.#probeFile = undefined
  }

  upload(keys: readonly string[], files: FileSource, isPrefetch: boolean): void {
    const queue = isPrefetch ? 'prefetch' : 'read'
    this.#uploads[queue] = this.#uploads[queue].then(async () => {
      for (const key of keys) {
        if (this.isClosed) return
        if (parseBlockKey(key) === undefined) await sendBlob(this.to, key, files.read(key), () => this.isClosed)
        else await this.#sendBlock(key, files)
        await this.#slicer.yieldIfDue()
      }
    })
  }

  /** Empty if the worker does not answer in time. */
  async runningOutput(): Promise<readonly RunningOutput[]> {
    if (this.machine.assigned.size === 0) return []
    this.#output ??= Promise.withResolvers()
    this.to.send({ type: 'output-wanted' })
    return await raceTimeout(this.#output.promise, OUTPUT_TIMEOUT_MS, [])
  }

  takeOutput(commands: readonly RunningOutput[]): void {
    this.#output?.resolve(commands)
    this.#output = undefined
  }

  async #sendBlock(name: string, files: FileSource): Promise<void> {
    try {
      for await (const block of files.read(name)) await this.#blocks.send(name, block)
    } catch (error) {
      this.to.send({ type: 'blob', name, isLast: true, error: errorMessage(error) })
    }
  }

  /** Sends nothing. */
  close(): void {
    this.isClosed = true
    this.endProbe()
    this.takeOutput([])
  }
}
