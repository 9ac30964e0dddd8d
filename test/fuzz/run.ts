import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { Prng } from '../../src/cluster/chaos/prng.ts'
import { raceTimeout } from '../../src/util/deadline.ts'

/** A parser of untrusted input. */
export interface Target {
  readonly name: string
  /** Divides the input count, so that expensive targets run less often. */
  readonly every: number
  /** Feeds one mutated input. Returns true if accepted and false if cleanly rejected; throws otherwise. */
  readonly feed: (dice: Prng) => boolean | Promise<boolean>
  readonly close?: () => Promise<void>
}

export interface FuzzResult {
  readonly name: string
  readonly inputs: number
  readonly taken: number
  readonly seconds: number
  /** Heap growth in bytes over the second half of the run, measured after GC. */
  readonly grownBy: number
}

/** Reports a hang. It is far above what a busy machine needs. */
const INPUT_TIMEOUT_MS = 120_000

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

function memoryInUse(): number {
  collect()
  return process.memoryUsage().heapUsed
}

/** Each input has its own random stream, so it can be replayed in isolation. */
export function diceOf(seed: number, input: number): Prng {
  return new Prng(Math.imul(seed, 0x85ebca6b) ^ Math.imul(input + 1, 0x9e3779b1))
}

/** The input count for this target when a cheap one gets `frames`. */
function inputsOf(target: Pick<Target, 'every'>, frames: number): number {
  return Math.max(30, Math.ceil(frames / target.every))
}

/**
 * Fuzzes a target from one seed.
 * @throws Error with the input's index, on a hang, an unexpected exception or an unhandled rejection
 */
export async function fuzz(target: Target, frames: number, seed: number, from = 0): Promise<FuzzResult> {
  const inputs = from + inputsOf(target, frames)
  const startedAt = performance.now()
  const unhandled: unknown[] = []
  const onUnhandled = (why: unknown): void => {
    unhandled.push(why)
  }
  process.on('unhandledRejection', onUnhandled)
  let [taken, half] = [0, 0]
  try {
    for (let i = from; i < inputs; i++) {
      if (i === (from + inputs) >> 1) half = memoryInUse()
      try {
        const isTaken = await raceTimeout(Promise.resolve(target.feed(diceOf(seed, i))), INPUT_TIMEOUT_MS, undefined)
        if (isTaken === undefined) throw new Error(`no answer in ${INPUT_TIMEOUT_MS / 1000} s`)
        if (isTaken) taken++
      } catch (error) {
        throw new Error(`${target.name}, seed ${seed}, input ${i}: ${(error as Error).stack ?? String(error)}`, {
          cause: error
        })
      }
      if (i % 1024 === 0)
        await new Promise<void>(resolve => {
          setImmediate(resolve)
        })
      if (unhandled.length > 0)
        throw new Error(
          `${target.name}, seed ${seed}, up to input ${i}: a rejection was not handled: ` +
            ((unhandled[0] as Error).stack ?? String(unhandled[0]))
        )
    }
    return {
      name: target.name,
      inputs: inputs - from,
      taken,
      seconds: (performance.now() - startedAt) / 1000,
      grownBy: memoryInUse() - half
    }
  } finally {
    process.off('unhandledRejection', onUnhandled)
    await target.close?.()
  }
}
