import { createHash } from 'node:crypto'

// CPU benchmark. Runs in a separate process so that it does not block the node's event loop. Reports the best of
// several short rounds, since contention can only slow a round down.

const ROUNDS = 4
const ROUND_MS = 40
const BLOCK = Buffer.alloc(64 * 1024, 7)
const STEPS = 100_000

/** A serial dependency chain, so steps can be neither eliminated nor parallelized. */
function floatChain(from: number): number {
  let x = from
  let y = 0.25
  let sum = 0
  for (let i = 0; i < STEPS; i++) {
    x = x * 1.0000001 + 0.3
    y = y * 0.9999 + x * 0.1
    if (x > 2) x -= 1.5
    sum += Math.sqrt(y)
  }
  return sum
}

/** Repetitions per millisecond. */
function best(once: () => unknown): number {
  let bestRate = 0
  for (let round = 0; round < ROUNDS; round++) {
    const start = performance.now()
    let count = 0
    let spent = 0
    while (spent < ROUND_MS) {
      once()
      count++
      spent = performance.now() - start
    }
    bestRate = Math.max(bestRate, count / spent)
  }
  return bestRate
}

let last = 0.5
const hashMiBPerS = ((best(() => createHash('sha256').update(BLOCK).digest()) * BLOCK.length) / 1024 / 1024) * 1000
const floatStepsPerUs = (best(() => (last = floatChain(last % 1))) * STEPS) / 1000
process.stdout.write(JSON.stringify({ hashMiBPerS, floatStepsPerUs }))
