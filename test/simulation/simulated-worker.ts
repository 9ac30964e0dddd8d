import { type FileRef, resultHash } from '../../src/model/files.ts'
import { RAN, RAN_IN_CONTAINER } from './jobs.ts'
import { createHash } from 'node:crypto'
import { BASE_CREDIT, lenderCredit } from '../../src/ledger/payment-channel.ts'
import { initialWorkerState, type TaskResult, type WorkerState } from '../../src/worker/state.ts'
import { namedSigner } from '../support/signer.ts'

/** What a worker knows of a task it runs. */
export interface SimulatedTask {
  readonly chunk: number
  readonly epoch: number
  /** Number of tasks that the worker ran before. */
  readonly ran: number
}

export interface WorkerBehaviour {
  /** Task duration, fixed or per job. */
  readonly taskMs: number | ((jobId: string) => number)
  /** Reported duration. Defaults to the real one. */
  readonly claimsMs?: number
  /** Extra time of a run that starts a warm process. */
  readonly setupMs?: number
  /** Reports a set-up of this length for every task. */
  readonly claimsSetupMs?: number
  /** Reports a history that is too long to be replayed. */
  readonly blamesState?: boolean
  /** Concurrent tasks; others queue. If unset, it offers one slot but runs all leased tasks concurrently. */
  readonly slots?: number
  /** It has joined with `lend`, which gives the lab more credit. */
  readonly isLender?: boolean
  /** default 4 */
  readonly cores?: number
  /** what it lends; default 8192 */
  readonly memoryMiB?: number | undefined
  /** Returns wrong results, always or for selected tasks. */
  readonly lies?: boolean | ((task: SimulatedTask) => boolean)
  /** Its wrong results are just outside what the job accepts. */
  readonly missesNarrowly?: boolean
  /** Reports a node failure for selected tasks. */
  readonly breaks?: (task: SimulatedTask) => boolean
  /** Commits but never reveals. */
  readonly hides?: boolean
  /** Requests settlement after every task. */
  readonly asksForPay?: boolean
  /** Workers of one coalition return the same wrong result. */
  readonly coalition?: string
  /** Virtual time at which it dies permanently. */
  readonly diesAt?: number
  readonly failsWith?: 'app' | 'node' | 'transport'
  /** Number of tasks that fail before it recovers. Defaults to all. */
  readonly failures?: number
  /** Limits failures to this chunk. */
  readonly failsOn?: number
  /** Replaces the file list that it commits to and reveals. */
  readonly shows?: (files: readonly FileRef[]) => readonly FileRef[]
  /** Tampers with its attestation. */
  readonly attests?: (attestation: Uint8Array) => Uint8Array
  /** Number of reveals whose fetch aborts after 40 s. */
  readonly losesReveals?: number
  /** While true, heartbeats omit its tasks, so its leases expire. */
  readonly isSilent?: () => boolean
  /** Never serves its result files. */
  readonly withholds?: boolean
  /** Upload time of a result's files, in ms. */
  readonly sendsMs?: number
  /** Workers with different values here produce correct results that differ bitwise. */
  readonly bits?: string
  /** the only one that it offers; default wasm, whose results are alike on all machines */
  readonly platform?: 'docker'
  /** the numeric class it advertises */
  readonly numericClass?: string
  /** Produces results that a result checker cannot read. */
  readonly garbles?: boolean
  /** The operator name that it claims. */
  readonly operator?: string
  /** the host network it connects from */
  readonly network?: string
  /** per mille of the suggested tariff; default 1000 */
  readonly priceLevel?: number
}

export function newWorkerState(name: string, behaviour: WorkerBehaviour): WorkerState {
  const hardware = {
    cores: behaviour.cores ?? 4,
    cpuModel: 'sim',
    arch: 'x64',
    platform: 'linux',
    memoryMiB: 8192,
    memoryAvailableMiB: 8192,
    diskFreeMiB: 10_000,
    gpus: []
  }
  return initialWorkerState(
    namedSigner(name),
    {
      slots: behaviour.slots ?? 1,
      priceLevel: behaviour.priceLevel ?? 1000,
      isolation: 'namespaces',
      operator: behaviour.operator ?? '',
      hardware,
      memoryMiB: behaviour.memoryMiB ?? 8192,
      cores: hardware.cores,
      creditLimit: behaviour.isLender === true ? lenderCredit(behaviour.slots ?? 1) : BASE_CREDIT,
      numericClass: behaviour.numericClass ?? ''
    },
    { platforms: [behaviour.platform ?? 'wasm'], runtimes: [], egress: false, pinsCpus: true }
  )
}

/** One worker's slots. Without a count, tasks never queue. */
export class Slots {
  readonly #freeAt: number[]

  constructor(count = 0) {
    this.#freeAt = new Array<number>(count).fill(0)
  }

  /** Schedules a task on the earliest free slot and returns its end time. */
  take(now: number, taskMs: number): number {
    if (this.#freeAt.length === 0) return now + taskMs
    const first = this.#freeAt.indexOf(Math.min(...this.#freeAt))
    const endsAt = Math.max(now, this.#freeAt[first] ?? 0) + taskMs
    this.#freeAt[first] = endsAt
    return endsAt
  }

  /** Frees the slot of a cancelled task. */
  release(endsAt: number): void {
    const slot = this.#freeAt.indexOf(endsAt)
    if (slot >= 0) this.#freeAt[slot] = 0
  }

  /** Delays the tasks of a machine that sleeps. */
  postpone(now: number, ms: number): void {
    for (const [slot, at] of this.#freeAt.entries()) if (at > now) this.#freeAt[slot] = at + ms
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

export function success(files: readonly FileRef[], taskMs: number, nonce: Uint8Array, platform = 'wasm'): TaskResult {
  return {
    ok: true,
    value: resultHash({ exitCode: 0, files }),
    files,
    ran: platform === 'docker' ? RAN_IN_CONTAINER : RAN,
    usage: { wallMs: taskMs, cpuMs: taskMs, peakMemoryBytes: 0 },
    nonce: Buffer.from(nonce).toString('hex')
  }
}
