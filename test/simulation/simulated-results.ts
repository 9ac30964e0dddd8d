import { resultHash } from '../../src/model/files.ts'
import { LIMITS } from '../../src/model/limits.ts'
import type { AttemptId } from '../../src/model/task.ts'
import type { TaskResult } from '../../src/worker/state.ts'
import type { IoOptions } from './coordinator-io.ts'
import type { SeededRandom } from './random.ts'
import { failure, fileOf, success, taskMsOf, type WorkerBehaviour } from './simulated-worker.ts'
import type { ResultKind } from './verdicts.ts'
import { reportedHistory } from './warm-processes.ts'

/** What the tasks of simulated workers give. */
export class SimulatedResults {
  /** Completed tasks per worker. */
  readonly ran = new Map<string, number>()
  readonly #failures = new Map<string, number>()
  readonly #app: IoOptions
  readonly #kinds: Map<string, ResultKind>
  readonly #random: SeededRandom

  /** @param kinds receives how a result checker would classify each result */
  constructor(app: IoOptions, kinds: Map<string, ResultKind>, random: SeededRandom) {
    this.#app = app
    this.#kinds = kinds
    this.#random = random
  }

  of(
    name: string,
    behaviour: WorkerBehaviour,
    { jobId, chunk, epoch }: AttemptId,
    { earlier, setupMs }: { readonly earlier: readonly number[]; readonly setupMs: number }
  ): TaskResult {
    const failed = this.#failures.get(name) ?? 0
    if (
      behaviour.failsWith !== undefined &&
      (behaviour.failsOn ?? chunk) === chunk &&
      failed < (behaviour.failures ?? Infinity)
    ) {
      this.#failures.set(name, failed + 1)
      return failure(behaviour.failsWith)
    }
    const ran = this.ran.get(name) ?? 0
    this.ran.set(name, ran + 1)
    const task = { chunk, epoch, ran }
    if (behaviour.breaks?.(task) === true) return failure('node')
    const lie = typeof behaviour.lies === 'function' ? behaviour.lies(task) : behaviour.lies === true
    const own =
      this.#app.erratic?.(chunk) === true
        ? [fileOf(chunk, true, `${name}/${epoch}`)]
        : [fileOf(chunk, lie, behaviour.coalition ?? `${name}/${epoch}`)]
    const bits = behaviour.bits === undefined || lie ? own : [fileOf(chunk, true, `bits ${behaviour.bits}`)]
    const leftover = lie ? undefined : this.#app.leftover?.(earlier)
    const files = behaviour.shows?.(bits) ?? (leftover === undefined ? bits : [fileOf(chunk, true, leftover)])
    const isRight = !lie && leftover === undefined
    this.#kinds.set(
      resultHash({ exitCode: 0, files }),
      behaviour.garbles === true
        ? 'unreadable'
        : isRight
          ? 'right'
          : behaviour.missesNarrowly === true
            ? 'near'
            : 'wrong'
    )
    const ms = behaviour.claimsMs ?? taskMsOf(behaviour, jobId) + setupMs
    const result = success(files, ms, this.#random.bytes(32), behaviour.platform)
    const history = behaviour.blamesState === true ? new Array<number>(LIMITS.warmHistory).fill(0) : earlier
    const setup = behaviour.claimsSetupMs ?? setupMs
    return { ...result, usage: { ...result.usage, ...reportedHistory(history), ...(setup > 0 && { setupMs: setup }) } }
  }
}
