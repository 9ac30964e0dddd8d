import { createReadStream } from 'node:fs'
import { sendBlob, type Sender, type WorkerJobMessage } from '../../protocol/commands.ts'
import { BLOCK_BYTES } from '../../protocol/caller-files.ts'

type JobSender = Sender<WorkerJobMessage>

/** A worker's way to one job, across connections. What is sent between two of them is dropped. */
export class JobLink implements JobSender {
  #to: JobSender | undefined
  /** by blob: checkpoints that the coordinator has not confirmed */
  readonly #unconfirmed = new Map<string, (isStored: boolean) => void>()

  get isAttached(): boolean {
    return this.#to !== undefined
  }

  attach(to: JobSender): void {
    this.#to = to
  }

  detach(): void {
    this.#to = undefined
    for (const resolve of this.#unconfirmed.values()) resolve(false)
    this.#unconfirmed.clear()
  }

  send(...args: Parameters<JobSender['send']>): void {
    this.#to?.send(...args)
  }

  async drained(): Promise<void> {
    await this.#to?.drained()
  }

  /** Sends files as blobs. Resolves with false if the connection has ended meanwhile; the next gets no part of them. */
  async sendFiles(files: Iterable<readonly [name: string, path: string]>, signal?: AbortSignal): Promise<boolean> {
    const to = this.#to
    if (to === undefined) return false
    const isCurrent = (): boolean => this.#to === to
    const bound: JobSender = { send: (...args) => (isCurrent() ? to.send(...args) : undefined), drained: to.drained }
    const isUnwanted = (): boolean => !isCurrent() || signal?.aborted === true
    for (const [name, path] of files)
      if (isCurrent()) await sendBlob(bound, name, createReadStream(path, { highWaterMark: BLOCK_BYTES }), isUnwanted)
    return isCurrent()
  }

  /** Resolves with whether the checkpoint has arrived. A stopping worker must know that before it disconnects. */
  async sendCheckpoint(seq: number, blob: string, path: string): Promise<boolean> {
    if (!(await this.sendFiles([[blob, path]]))) return false
    this.send({ type: 'checkpoint', seq, blob })
    return await new Promise(resolve => this.#unconfirmed.set(blob, resolve))
  }

  confirmCheckpoint(blob: string): void {
    this.#unconfirmed.get(blob)?.(true)
    this.#unconfirmed.delete(blob)
  }
}
