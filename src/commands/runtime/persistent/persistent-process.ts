import { randomUUID } from 'node:crypto'
import { createReadStream, statSync } from 'node:fs'
import { constants } from 'node:os'
import type { CommandFailure, PathAccess } from '../../../model/command.ts'
import { errorMessage } from '../../../model/errors.ts'
import { SettableGate } from '../gate.ts'
import type { Launcher } from '../launcher.ts'
import type { MemoryPool } from '../memory.ts'
import { type Exit, machineFailure, supervise, type SupervisedCommand, type Supervision } from '../supervise.ts'
import { frameHeader, ProcessFrameParser, type Replies } from './frames.ts'

/** From the end of its requests to SIGKILL. */
const EXIT_GRACE_MS = 2000
const ALL_CALLS = 2 ** 32 - 1
const READ_BYTES = 1024 * 1024
/** Without a request a process reserves nothing, so it ends when the worker's memory runs out. */
const IDLE_CLAIM = { reservedMiB: 0, isLimit: false }

export interface CallBatch {
  /** base64 */
  readonly data: string
  readonly valuePath: (hash: string) => string | undefined
  /** the process skips the calls that already have one */
  readonly replies: Replies
  readonly maxCalls?: number | undefined
  /** ids of processes that may not run it */
  readonly retired?: readonly string[] | undefined
  /** the process will stop after its current call */
  readonly onPartial?: () => void
}

type Limits = Pick<Supervision, 'signal' | 'gate' | 'memory' | 'onOutput'>

/** The payload of an end frame, or how the process ended before it. */
export interface BatchEnd extends Pick<Exit, 'exitCode' | 'signal' | 'failure'> {
  readonly error?: string | undefined
  /** the process wants no further request */
  readonly last?: boolean | undefined
  readonly paths?: Readonly<Record<string, PathAccess['state']>> | undefined
}

/** A process that answers one request at a time, under that request's limits. */
export class PersistentProcess {
  readonly id = randomUUID()
  readonly #launcher: Launcher
  readonly #pool: MemoryPool
  readonly #claim = { ...IDLE_CLAIM, usedMiB: 0 }
  readonly #killer = new AbortController()
  readonly #gate = new SettableGate()
  readonly #exited: Promise<void>
  #current: { readonly batch: CallBatch; readonly limits: Limits; readonly end: (end: BatchEnd) => void } | undefined
  #hasStarted = false

  constructor(launcher: Launcher, command: SupervisedCommand, pool: MemoryPool) {
    this.#launcher = launcher
    this.#pool = pool
    const parser = new ProcessFrameParser({
      onReply: (bytes, endsFrame) => this.#current?.batch.replies.write(bytes, endsFrame),
      onControl: (type, payload) => this.#handle(type, payload)
    })
    this.#exited = supervise(launcher, command, {
      signal: this.#killer.signal,
      gate: this.#gate,
      memory: this.#claim,
      pool,
      timeoutMs: () => Infinity,
      isIdle: () => this.#current === undefined,
      onOutput: (stream, bytes) => this.#current?.limits.onOutput(stream, bytes),
      onFrames: bytes => {
        try {
          if (this.isAlive) parser.push(bytes)
        } catch (error) {
          this.#killer.abort(error)
        }
      }
    }).then(
      exit => this.#current?.end(this.#describe(exit)),
      (error: unknown) => this.#current?.end({ exitCode: 1, failure: brokenExchange(error) })
    )
  }

  /** False as soon as it is being killed. */
  get isAlive(): boolean {
    return this.#pool.claims.has(this.#claim) && !this.#killer.signal.aborted
  }

  /** Only while it is alive. If the signal aborts, the process is killed and this rejects. */
  async request(batch: CallBatch, limits: Limits): Promise<BatchEnd> {
    const { signal, gate, memory } = limits
    signal.throwIfAborted()
    const ending = Promise.withResolvers<BatchEnd>()
    this.#current = { batch, limits, end: ending.resolve }
    Object.assign(this.#claim, { reservedMiB: memory.reservedMiB, isLimit: memory.isLimit })
    const kill = (): void => this.#killer.abort()
    signal.addEventListener('abort', kill)
    const unsubscribe = gate.onChange(() => this.#gate.set(gate.isOpen))
    this.#gate.set(gate.isOpen)
    const [range, data] = [Buffer.alloc(8), Buffer.from(batch.data, 'base64')]
    range.writeUInt32BE(batch.replies.count)
    range.writeUInt32BE(batch.maxCalls ?? ALL_CALLS, 4)
    this.#launcher.requests?.write(Buffer.concat([frameHeader('T', range.length + data.length), range, data]))
    const end = await ending.promise
    this.#current = undefined
    memory.usedMiB = this.#claim.usedMiB
    Object.assign(this.#claim, IDLE_CLAIM)
    signal.removeEventListener('abort', kill)
    unsubscribe()
    this.#gate.set(true)
    signal.throwIfAborted()
    return end
  }

  async close(): Promise<void> {
    this.#launcher.requests?.end()
    const timer = setTimeout(() => this.#killer.abort(), EXIT_GRACE_MS)
    await this.#exited
    clearTimeout(timer)
  }

  #handle(type: string, payload: string): void {
    if (type === 'S') this.#hasStarted = true
    else if (type === 'P') this.#current?.batch.onPartial?.()
    else if (type === 'V') this.#sendValue(payload).catch((error: unknown) => this.#killer.abort(error))
    else {
      const { error, paths, last } = JSON.parse(payload || '{}') as Partial<BatchEnd>
      this.#current?.end({ exitCode: 0, error: error ?? undefined, paths, last })
    }
  }

  async #sendValue(hash: string): Promise<void> {
    const { requests } = this.#launcher
    const path = this.#current?.batch.valuePath(hash)
    if (path === undefined || requests === undefined) throw new Error(`the request does not name the value ${hash}`)
    requests.write(frameHeader('V', statSync(path).size))
    for await (const bytes of createReadStream(path, { highWaterMark: READ_BYTES })) {
      if (!this.isAlive) return
      await new Promise(resolve => requests.write(bytes, resolve))
    }
  }

  #describe({ exitCode, signal, failure }: Exit): BatchEnd {
    const status = { exitCode: exitCode || 1, ...(signal === undefined ? {} : { signal }) }
    if (failure?.code === 'MEMORY_EXCEEDED' && this.#claim.isLimit)
      return { ...status, failure: { ...failure, remedy: 'raise the memory limit, or leave it out' } }
    const name = Object.entries(constants.signals).find(([, number]) => number === signal)?.[0]
    const how = name === undefined ? `exited with code ${exitCode}` : `was killed by ${name}`
    return {
      ...status,
      failure: failure ?? {
        code: this.#hasStarted ? 'PROCESS_EXITED' : 'START_FAILED',
        message: `the process ${how} ${this.#hasStarted ? 'during the call' : 'while starting'}`,
        remedy: 'see what it printed, or run the call outside Nightshift to debug it'
      }
    }
  }
}

function brokenExchange(error: unknown): CommandFailure {
  const failure = machineFailure(error)
  if (failure.code === 'DISK_FULL')
    return { ...failure, remedy: "free space on the disk of Nightshift's data directory" }
  return { code: 'PROCESS_EXITED', message: errorMessage(error), remedy: 'submit the call again' }
}
