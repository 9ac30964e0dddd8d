import { buffer } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { type ErrorCode, NightshiftError } from '../../model/errors.ts'
import { resultHash } from '../../model/files.ts'
import type { Random } from '../../model/services.ts'
import type { TurnHook } from '../../node/event-loop.ts'
import type { WorkerHook } from '../../node/worker-options.ts'
import type { TaskHook } from '../../worker/task-runner.ts'

/** Faults to inject into a test worker. */
export interface WorkerFaults {
  /** falsifies every result */
  readonly lie?: boolean
  /** returns this many correct results, then falsifies every second one */
  readonly onOff?: number
  /** delay added to every task */
  readonly slowMs?: number
  /** fraction of tasks that report a fake failure or crash the process */
  readonly flaky?: number
  /** commits to its results and never reveals them */
  readonly secretive?: boolean
}

/** Builds a worker hook that injects these faults and the NIGHTSHIFT_CRASH crash point. */
export function faultyWorker(faults: WorkerFaults, random: Random, slots: number): WorkerHook {
  const { lie: lies, onOff, slowMs, flaky: share, secretive } = faults
  let changeResult: Change | undefined
  if (lies === true) changeResult = lie
  if (onOff !== undefined) changeResult = falsifyAfter(onOff)
  if (share !== undefined) changeResult = failSome(share, random, changeResult)
  return {
    changeResult,
    afterRun: slowMs === undefined ? undefined : slow(slowMs, slots),
    maySend: secretive === true ? message => message.reveal === undefined : undefined,
    onTurn: crashHook()
  }
}

type Change = NonNullable<TaskHook['changeResult']>

/** Flips one bit of the result before the commitment. */
const lie: Change = async (result, blobs, signal) => {
  if (!result.ok) return result
  const [first, ...rest] = result.files
  const content = first === undefined || first.size === 0 ? Buffer.from('0') : await buffer(blobs.open(first.sha256))
  content[content.length - 1] = (content.at(-1) ?? 0) ^ 1
  const { sha256, size } = await blobs.put(content, { signal })
  const files = [{ path: first?.path ?? 'result', sha256, size }, ...rest]
  return { ...result, files, value: resultHash({ exitCode: 0, files }) }
}

/** On-off attack: builds reputation first, then falsifies every second result. */
function falsifyAfter(honest: number): Change {
  let results = 0
  return async (result, blobs, signal) =>
    ++results > honest && results % 2 === 0 ? await lie(result, blobs, signal) : result
}

/** Randomly fails successful tasks or kills the process. */
function failSome(share: number, random: Random, otherwise: Change | undefined): Change {
  return async (result, blobs, signal) => {
    if (!result.ok || random.fraction() >= share) return (await otherwise?.(result, blobs, signal)) ?? result
    const way = Math.floor(random.fraction() * 3)
    if (way === 0) process.kill(process.pid, 'SIGKILL')
    const failed = { ok: false, stderrTail: '', usage: result.usage } as const
    if (way === 1)
      return { ...failed, failureClass: 'node', code: 'SANDBOX_CRASHED', message: 'this worker is flaky', exitCode: 0 }
    const message = 'this worker says that the app failed'
    return { ...failed, failureClass: 'app', code: 'EXIT_NONZERO', message, exitCode: 1 }
  }
}

/** Delays every task by `ms`, serially per slot. */
function slow(ms: number, slots: number): NonNullable<TaskHook['afterRun']> {
  const lanes = Array.from({ length: slots }, () => Promise.resolve())
  let next = 0
  return async (usage, signal) => {
    const lane = next++ % slots
    const mine = (lanes[lane] ?? Promise.resolve()).then(async () => await delay(ms, undefined, { signal }))
    // an aborted task frees its lane
    lanes[lane] = mine.catch(() => undefined)
    await mine
    return { ...usage, wallMs: usage.wallMs + ms }
  }
}

/**
 * Crash injection. NIGHTSHIFT_CRASH=`what:phase[:n[:code]]` sends SIGKILL to this process on the n-th turn (default 1)
 * with the event, message or effect `what`. With `code`, the turn throws that error instead, simulating a disk or
 * ledger failure. Undefined if the variable is unset.
 */
export function crashHook(spec: string | undefined = process.env['NIGHTSHIFT_CRASH']): TurnHook | undefined {
  if (spec === undefined || spec === '') return undefined
  const [what = '', when = '', times = '1', code] = spec.split(':')
  let left = Number(times)
  return (events, turn, phase) => {
    if (phase !== when || !labels(events, turn).has(what) || --left > 0) return
    if (code !== undefined) throw new NightshiftError(code as ErrorCode, `a test has made ${what} fail`)
    process.kill(process.pid, 'SIGKILL')
  }
}

function labels(events: Parameters<TurnHook>[0], turn: Parameters<TurnHook>[1]): ReadonlySet<string> {
  return new Set([
    ...events.flatMap(event => (event.message === undefined ? [event.kind] : Object.keys(event.message))),
    ...turn.sends.flatMap(({ message }) => Object.keys(message)),
    ...turn.effects.map(({ kind }) => kind)
  ])
}
