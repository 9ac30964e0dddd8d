import { resolve } from 'node:path'
import type { PathAccess } from '../../../model/command.ts'
import { gpuSelection } from '../../gpus/injection.ts'
import type { GpuLease, GpuPool } from '../../gpus/pool.ts'
import { isWithin } from '../../host/machine-programs.ts'
import { ChangeSet } from '../change-set.ts'
import { OutputCapture } from '../result-content.ts'
import type { AttemptOutcome, CommandAttempt } from '../slot.ts'
import { envAssignments, type SlotContext, SlotView } from '../slot-view.ts'
import { portableVersion } from '../tree.ts'
import type { View } from '../view.ts'
import { type BatchEnd, type CallBatch, PersistentProcess } from './persistent-process.ts'

const MAX_IDLE_MS = 300_000
const IDLE_POLL_MS = 500
/** A busy process keeps contended GPUs this long, because its successor has to load its model again. */
const GPU_TURN_MS = 30_000

interface Warm {
  readonly process: PersistentProcess
  readonly view: View
  /** the entries that its view lays over the snapshot; their list only grows */
  readonly entryCount: number
}

/** Passes requests to a warm process, and replaces it when it has died or its view is no longer clean. */
export class PersistentSlot {
  readonly #context: SlotContext
  readonly #gpuPool: GpuPool
  readonly #view: SlotView
  #warm: Warm | undefined
  #gpus: { readonly lease: GpuLease; readonly since: number } | undefined
  #idleSince: number | undefined
  #idleTimer: NodeJS.Timeout | undefined
  #stopping = Promise.resolve()

  constructor(context: SlotContext, gpuPool: GpuPool) {
    this.#context = context
    this.#gpuPool = gpuPool
    this.#view = new SlotView(context)
  }

  get holdsGpus(): boolean {
    return this.#gpus !== undefined
  }

  /** The lease lasts as long as the process, which keeps memory on the devices between requests. */
  adoptGpus(lease: GpuLease): void {
    this.#gpus = { lease, since: performance.now() }
  }

  /** Rejects if the attempt is aborted or the machine fails. */
  async run(attempt: CommandAttempt, batch: CallBatch): Promise<AttemptOutcome> {
    this.#idleSince = undefined
    try {
      const outcome = await this.#run(attempt, batch)
      const { failure, changes, discarded = [] } = outcome
      if (failure !== undefined || changes.length + discarded.length > 0 || this.#owesGpus(GPU_TURN_MS))
        await this.close()
      return outcome
    } catch (error) {
      await this.close()
      throw error
    } finally {
      this.#idleSince = performance.now()
    }
  }

  async close(): Promise<void> {
    const gpus = this.#gpus
    this.#gpus = undefined
    await this.#stop().finally(gpus?.lease.release)
  }

  async #run(attempt: CommandAttempt, batch: CallBatch): Promise<AttemptOutcome> {
    const { content, inputs, signal, gate, memory } = attempt
    const warm = this.#warm
    const isUsable =
      warm?.process.isAlive === true &&
      warm.entryCount >= inputs.entries.length &&
      batch.retired?.includes(warm.process.id) !== true
    const { process, view } = isUsable ? warm : await this.#start(attempt)
    const output = { stdout: new OutputCapture(content), stderr: new OutputCapture(content) }
    const [startedAt, begunAt] = [Date.now(), performance.now()]
    const { paths, last, ...end } = await process.request(batch, {
      signal,
      gate,
      memory,
      onOutput: (stream, bytes) => {
        attempt.onOutput(stream, output[stream].size, bytes)
        output[stream].write(bytes)
      }
    })
    const wallMs = performance.now() - begunAt
    const changeSet = new ChangeSet(this.#context.spec.cwd, [], content)
    if (end.failure === undefined) await view.collect(changeSet)
    if (last === true) await process.close()
    return {
      startedAt,
      wallMs,
      processId: process.id,
      stdout: output.stdout.content,
      stderr: output.stderr.content,
      replies: batch.replies.complete(),
      changes: changeSet.changes,
      discarded: changeSet.discarded,
      accesses: this.#accesses(paths),
      ...end
    }
  }

  async #start({ inputs, pool }: CommandAttempt): Promise<Warm> {
    const { spec, layout } = this.#context
    await this.#stop()
    const { view } = await this.#view.prepare(inputs)
    const env = envAssignments({
      ...gpuSelection(this.#gpus?.lease.devices ?? [], 'all'),
      ...(layout.snapshot === undefined ? {} : { NIGHTSHIFT_REMOTE: '1' })
    })
    const argv = spec.persistent?.argv ?? []
    const command = { cwd: view.cwd, stdin: '/dev/null', env, argv: this.#context.redirect?.(argv) ?? argv }
    this.#warm = {
      process: new PersistentProcess(view.launcher, command, pool),
      view,
      entryCount: inputs.entries.length
    }
    this.#idleTimer = setInterval(() => this.#closeIfUnused(), IDLE_POLL_MS)
    return this.#warm
  }

  async #stop(): Promise<void> {
    const warm = this.#warm
    this.#warm = undefined
    clearInterval(this.#idleTimer)
    const stopped = this.#stopping.then(async () => {
      await warm?.process.close()
      await this.#view.close()
    })
    this.#stopping = stopped.catch(() => undefined)
    await stopped
  }

  #closeIfUnused(): void {
    if (this.#idleSince === undefined) return
    const idleMs = performance.now() - this.#idleSince
    // files that cannot be removed now are reported when the job ends
    if (idleMs > MAX_IDLE_MS || (idleMs > IDLE_POLL_MS && this.#owesGpus(0))) this.close().catch(() => undefined)
  }

  #owesGpus(afterMs: number): boolean {
    return this.#gpus !== undefined && performance.now() - this.#gpus.since >= afterMs && this.#gpuPool.isContended
  }

  #accesses(paths: BatchEnd['paths']): PathAccess[] | undefined {
    const { cwd, recorded, snapshot } = this.#context.layout
    if (snapshot === undefined) return undefined
    return Object.entries(paths ?? {}).map(([given, state]) => {
      const path = resolve(cwd, given)
      const isRedirected = this.#context.viewKind !== 'unsandboxed-copy' ? isWithin(path, recorded) : path !== given
      return { path, state, version: isRedirected ? undefined : portableVersion(path) }
    })
  }
}
