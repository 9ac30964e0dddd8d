import { mkdtempSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { isWithin, tryLstat } from '../../../fs/entries.ts'
import type { PathAccess } from '../../../model/command.ts'
import type { RunGate } from '../../../model/task.ts'
import { gpuSelection } from '../../../runtime/gpus/injection.ts'
import type { GpuLease, GpuPool } from '../../../runtime/gpus/pool.ts'
import { CallerView } from '../caller/caller-view.ts'
import { CallerVerdicts } from '../caller/verdict.ts'
import { ChangeSet } from '../change-set.ts'
import { type CheckpointedFiles, copyFiles, placeFiles } from '../checkpoints/state.ts'
import { type AttemptOutcome, captureOutput, type CommandAttempt, voidOutcome } from '../slot.ts'
import { readIfSmall, SecretUse } from '../secret-use.ts'
import { envAssignments, type SlotContext, SlotView } from '../slot-view.ts'
import { listNames, listTree, portableVersion, removeEntry } from '../../shared/tree.ts'
import type { View } from '../view.ts'
import { type BatchEnd, type CallBatch, PersistentProcess } from './persistent-process.ts'

const MAX_IDLE_MS = 300_000
const IDLE_POLL_MS = 500
/** A busy process keeps contended GPUs this long, because its successor has to load its model again. */
const GPU_TURN_MS = 30_000
/** Where a sandbox shows the slot's state directory. */
export const SANDBOX_STATE_DIRECTORY = '/nightshift-checkpoints'

/** What OpenMP and semaphores keep for as long as a process lives. */
const PROCESS_FILE = /^\/dev\/shm\/(__KMP_REGISTERED_LIB|sem\.)/

/** `rerun`: the request needs a new process. `afresh`: its checkpoint or a stale file has made its replies void. */
type RequestOutcome = AttemptOutcome | 'rerun' | 'afresh'

interface Warm {
  readonly process: PersistentProcess
  readonly view: View
  readonly dir: string
  /** the entries that its view lays over the snapshot; their list only grows */
  readonly entryCount: number
}

/** Passes requests to a warm process, and replaces it when it has died or its view is no longer clean. */
export class PersistentSlot {
  readonly #context: SlotContext
  readonly #gpuPool: GpuPool
  readonly #view: SlotView
  readonly #verdicts: CallerVerdicts | undefined
  /** in a job with checkpoints: the state of the current request */
  readonly #stateDir: string | undefined
  #warm: Warm | undefined
  #gpus: { readonly lease: GpuLease; readonly since: number } | undefined
  #idleSince: number | undefined
  #idleTimer: NodeJS.Timeout | undefined
  #stopping = Promise.resolve()

  constructor(context: SlotContext, gpuPool: GpuPool) {
    this.#context = context
    this.#gpuPool = gpuPool
    this.#stateDir = context.spec.checkpoint && mkdtempSync(join(context.dir, 'state-'))
    const mounts = this.#stateDir === undefined ? undefined : new Map([[this.#stateDir, SANDBOX_STATE_DIRECTORY]])
    this.#view = new SlotView(context, mounts)
    this.#verdicts = context.layout.caller && new CallerVerdicts(context.layout.caller)
  }

  get holdsGpus(): boolean {
    return this.#gpus !== undefined
  }

  /** Whether its next request goes before those of other jobs, so that the process keeps its GPUs. */
  get hasGpuTurn(): boolean {
    return this.#gpus !== undefined && performance.now() - this.#gpus.since < GPU_TURN_MS
  }

  /** The lease lasts as long as the process, which keeps memory on the devices between requests. */
  adoptGpus(lease: GpuLease): void {
    this.#gpus = { lease, since: performance.now() }
  }

  /** Rejects if the attempt is aborted or the machine fails. */
  async run(attempt: CommandAttempt, batch: CallBatch): Promise<RequestOutcome> {
    this.#idleSince = undefined
    try {
      const outcome = await this.#run(attempt, batch)
      const isClean = typeof outcome !== 'string' && (await this.#cleanUpAfter(outcome))
      if (!isClean || this.#owesGpus(GPU_TURN_MS)) await this.close()
      return outcome
    } catch (error) {
      await this.close()
      throw error
    } finally {
      this.#idleSince = performance.now()
      this.#clearState()
    }
  }

  async close(): Promise<void> {
    const gpus = this.#gpus
    this.#gpus = undefined
    await this.#stop().finally(gpus?.lease.release)
  }

  /** Resolves with whether the process can take another request. */
  async #cleanUpAfter({ failure, discarded = [], changes }: AttemptOutcome): Promise<boolean> {
    const view = this.#warm?.view
    if (failure !== undefined || discarded.length > 0) return false
    return changes.length === 0 || (view instanceof CallerView && (await view.handOver(changes)))
  }

  async #run(attempt: CommandAttempt, batch: CallBatch): Promise<RequestOutcome> {
    const { content, signal, gate, memory, checkpoints } = attempt
    const secrets = new SecretUse(this.#context.env)
    if (secrets.isPossible) secrets.inCode(Buffer.from(batch.data, 'base64'))
    if (secrets.failure !== undefined) return voidOutcome({ startedAt: Date.now(), wallMs: 0 }, secrets.failure)
    const { output, print } = captureOutput(attempt, secrets)
    const valuePath = (hash: string): string | undefined => {
      const path = batch.valuePath(hash)
      if (secrets.isPossible && path !== undefined) secrets.inCode(readIfSmall(path))
      // Without its value, the process is killed before it can use the placeholder.
      return secrets.failure === undefined ? path : undefined
    }
    const repliesBefore = batch.replies.count
    const stateDir = this.#stateDir ?? ''
    const earlier = this.#warm
    // first, because the process must be alive when it gets the request
    await checkpoints?.checkpointer.restore(stateDir, async saved => await this.#restore(saved, attempt), print)
    const { process, view, dir } = await this.#usableProcess(attempt, batch, this.#warm !== earlier)
    const [startedAt, begunAt] = [Date.now(), performance.now()]
    const start = async (inner: RunGate): Promise<BatchEnd> =>
      await process.request({ ...batch, valuePath }, { signal, gate: inner, memory, onOutput: print })
    const state = (): CheckpointedFiles => ({ files: listTree(stateDir, ''), outputs: view.written() })
    const ending = await (checkpoints === undefined
      ? start(gate)
      : checkpoints.checkpointer.run({
          launcher: view.launcher,
          dir,
          gate,
          stop: checkpoints.stop,
          output,
          state,
          keepsFiles: false,
          start
        }))
    if (ending === 'restart') return 'rerun'
    const { paths, last, ...end } = ending
    // What earlier calls have left in the interpreter counts against the limit, so the call gets a fresh one.
    // Only in place does the request go on from that call.
    const followsOthers = this.#context.viewKind === 'in-place' && batch.replies.count > repliesBefore
    if (end.failure?.code === 'MEMORY_EXCEEDED' && (process === earlier?.process || followsOthers)) return 'rerun'
    secrets.inWrittenFiles(() => view.written())
    if (secrets.failure !== undefined) {
      content.discard()
      return voidOutcome({ startedAt, wallMs: performance.now() - begunAt }, secrets.failure)
    }
    const caller = view instanceof CallerView ? view : undefined
    const hasFailed = end.error !== undefined || end.failure?.code === 'PROCESS_EXITED'
    if (hasFailed && caller?.obstacle === undefined && checkpoints?.checkpointer.blamesCheckpoint() === true)
      return 'afresh'
    const wallMs = performance.now() - begunAt
    const changeSet = new ChangeSet(this.#context.spec.cwd, [], content)
    if (end.failure === undefined) await view.collect(changeSet)
    const verdict = this.#verdicts?.judge({ obstacle: caller?.obstacle, exitCode: end.exitCode })
    if (verdict !== undefined) {
      content.discard()
      signal.throwIfAborted()
      return verdict.next === 'rerun' ? 'afresh' : voidOutcome({ startedAt, wallMs }, verdict.cause)
    }
    if (last === true) await process.close()
    return {
      startedAt,
      wallMs,
      processId: process.id,
      stdout: output.stdout.content,
      stderr: output.stderr.content,
      stdoutEnd: output.stdout.end,
      stderrEnd: output.stderr.end,
      replies: batch.replies.complete(),
      changes: changeSet.changes,
      discarded: changeSet.discarded.filter(path => !PROCESS_FILE.test(path)),
      unreadVersions: caller?.unreadVersions(changeSet.changes),
      accesses: this.#accesses(paths),
      ...end
    }
  }

  /** @param hasOutputs its view holds the outputs of a checkpoint, so it must not be replaced */
  async #usableProcess(attempt: CommandAttempt, batch: CallBatch, hasOutputs: boolean): Promise<Warm> {
    const { inputs } = attempt
    const warm = this.#warm
    if (hasOutputs && warm !== undefined) return warm
    const isFresh = warm?.view instanceof CallerView ? await warm.view.catchUp(inputs) : true
    const isUsable =
      warm?.process.isAlive === true &&
      isFresh &&
      warm.entryCount >= inputs.entries.length &&
      batch.retired?.includes(warm.process.id) !== true
    return isUsable ? warm : await this.#start(attempt)
  }

  /** Resolves with the reason if the checkpoint cannot be used. */
  async #restore({ files, outputs }: CheckpointedFiles, attempt: CommandAttempt): Promise<string | undefined> {
    const written = outputs.filter(({ stats }) => !stats.isDirectory())
    // Without a view the files are the real ones, which others may have written since.
    const taken = this.#context.viewKind === 'in-place' ? written.find(({ path }) => tryLstat(path)) : undefined
    if (taken !== undefined) return `it has its own version of ${taken.path}`
    await copyFiles(files, this.#stateDir ?? '')
    if (written.length === 0) return undefined
    const { view, dir } = await this.#start(attempt)
    const copy = join(dir, 'outputs')
    await copyFiles(outputs, copy)
    await placeFiles(view, dir, listTree(copy, ''))
    removeEntry(copy)
    return undefined
  }

  async #start({ inputs, pool }: CommandAttempt): Promise<Warm> {
    const { spec, layout } = this.#context
    await this.#stop()
    const { view, dir } = await this.#view.prepare(inputs)
    const env = envAssignments({
      ...gpuSelection(this.#gpus?.lease.devices ?? [], 'all'),
      ...(layout.snapshot === undefined ? {} : { NIGHTSHIFT_REMOTE: '1' }),
      ...(layout.caller === undefined ? {} : { NIGHTSHIFT_REMOTE: '1', NIGHTSHIFT_VIEW: '1' }),
      ...(this.#visibleStateDir === undefined ? {} : { NIGHTSHIFT_CHECKPOINTS: this.#visibleStateDir })
    })
    const argv = spec.persistent?.argv ?? []
    const command = { cwd: view.cwd, stdin: '/dev/null', env, argv: this.#context.redirect?.(argv) ?? argv }
    this.#warm = {
      process: new PersistentProcess(view.launcher, command, pool),
      view,
      dir,
      entryCount: inputs.entries.length
    }
    this.#idleTimer = setInterval(() => this.#closeIfUnused(), IDLE_POLL_MS)
    return this.#warm
  }

  get #visibleStateDir(): string | undefined {
    const isSandboxed = this.#context.viewKind === 'overlay' || this.#context.viewKind === 'copy'
    return this.#stateDir !== undefined && isSandboxed ? SANDBOX_STATE_DIRECTORY : this.#stateDir
  }

  #clearState(): void {
    if (this.#stateDir === undefined) return
    for (const name of listNames(this.#stateDir)) removeEntry(join(this.#stateDir, name))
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
    const stateDirs = this.#visibleStateDir === undefined ? [] : [this.#visibleStateDir]
    const used = Object.entries(paths ?? {}).filter(([given]) => !isWithin(resolve(cwd, given), stateDirs))
    return used.map(([given, state]) => {
      const path = resolve(cwd, given)
      const isRedirected = this.#context.viewKind !== 'unsandboxed-copy' ? isWithin(path, recorded) : path !== given
      return { path, state, version: isRedirected ? undefined : portableVersion(path) }
    })
  }
}
