import { type FileRef, resultHash } from '../../src/model/files.ts'
import { RAN } from './jobs.ts'
import { createHash } from 'node:crypto'
import type { TaskResult } from '../../src/worker/state.ts'

/** What a worker knows of a task it runs. */
export interface SimulatedTask {
  readonly chunk: number
  readonly epoch: number
  /** tasks it ran before */
  readonly ran: number
}

export interface WorkerBehaviour {
  /** the same for all tasks, or by job */
  readonly taskMs: number | ((jobId: string) => number)
  /** the time it says it ran; default: the true one */
  readonly claimsMs?: number
  /** runs so many tasks at a time, the others wait; unset: one slot, in which all that are handed to it run at once */
  readonly slots?: number
  /** default 4 */
  readonly cores?: number
  /** always, or for the tasks it says */
  readonly lies?: boolean | ((task: SimulatedTask) => boolean)
  /** ends these tasks as a fault of its own node */
  readonly breaks?: (task: SimulatedTask) => boolean
  /** commits, but never shows a result */
  readonly hides?: boolean
  /** asks for its pay after every task */
  readonly asksForPay?: boolean
  /** all members of a coalition tell the same lie */
  readonly coalition?: string
  /** dies for good at this virtual time */
  readonly diesAt?: number
  readonly failsWith?: 'app' | 'node' | 'transport'
  /** so many tasks fail, then it works; all of them when left out */
  readonly failures?: number
  /** only tasks of this chunk fail */
  readonly failsOn?: number
  /** shows this list of result files instead of its true one, and is bound to it */
  readonly shows?: (files: readonly FileRef[]) => readonly FileRef[]
  /** signs this instead of what it ran and showed */
  readonly attests?: (attestation: Uint8Array) => Uint8Array
  /** so many times what it shows takes 40 s to fetch and then breaks off */
  readonly losesReveals?: number
  /** its heartbeats do not speak of what it runs, so that its leases end; unset: never */
  readonly isSilent?: () => boolean
  /** never gives away the files of its results */
  readonly withholds?: boolean
  /** how long the files of a result take to get to the coordinator, milliseconds */
  readonly sendsMs?: number
  /** its results, right ones too, differ in their last bits from those of workers that say something else here */
  readonly bits?: string
  /** the numeric class it advertises */
  readonly numericClass?: string
  /** its results are such that a result checker cannot read them */
  readonly garbles?: boolean
  /** whose name it claims to run under */
  readonly operator?: string
  /** the host network it connects from */
  readonly network?: string
  /** per mille of the suggested tariff; default 1000 */
  readonly priceLevel?: number
}

/** The slots of one worker. Where their number is not given, no task waits for one. */
export class Slots {
  readonly #freeAt: number[]

  constructor(count = 0) {
    this.#freeAt = new Array<number>(count).fill(0)
  }

  /** Runs a task in the slot that is free first. Returns when it ends. */
  take(now: number, taskMs: number): number {
    if (this.#freeAt.length === 0) return now + taskMs
    const first = this.#freeAt.indexOf(Math.min(...this.#freeAt))
    const endsAt = Math.max(now, this.#freeAt[first] ?? 0) + taskMs
    this.#freeAt[first] = endsAt
    return endsAt
  }
}

export function taskMsOf({ taskMs }: WorkerBehaviour, jobId: string): number {
  return typeof taskMs === 'number' ? taskMs : taskMs(jobId)
}

export function failure(failureClass: 'app' | 'node' | 'transport'): TaskResult {
  return {
    ok: false,
    failureClass,
    code: failureClass === 'app' ? 'EXIT_NONZERO' : 'SANDBOX_CRASHED',
    message: 'exited with code 3',
    exitCode: 3,
    stderrTail: 'boom',
    usage: { wallMs: 0, cpuMs: 0, peakMemoryBytes: 0 }
  }
}

export function fileOf(chunk: number, lie: boolean, who: string) {
  return {
    path: 'out.bin',
    size: 100_000,
    sha256: createHash('sha256')
      .update(lie ? `lie ${who} ${chunk}` : `truth ${chunk}`)
      .digest('hex')
  }
}

export function success(files: readonly FileRef[], taskMs: number, nonce: Uint8Array): TaskResult {
  return {
    ok: true,
    value: resultHash({ exitCode: 0, files }),
    files,
    ran: RAN,
    usage: { wallMs: taskMs, cpuMs: taskMs, peakMemoryBytes: 0 },
    nonce: Buffer.from(nonce).toString('hex')
  }
}
