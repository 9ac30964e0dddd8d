// The soak adds a fresh number to the seed of every `SimulatedNetwork`. So a test must hold for all seeds, assert a
// rate, or say that it needs its own seed.
import { expect, onTestFinished, vi } from 'vitest'

/** Without it, a test can expect the exact outcome of its own seed. */
export const HAS_FRESH_SEED = Number(process.env['NIGHTSHIFT_SEED_OFFSET'] ?? 0) !== 0

/** Call in a test that replays a former fault, and reaches it only through the draws of its own seed. */
export function keepRegressionSeed(): void {
  vi.stubEnv('NIGHTSHIFT_SEED_OFFSET', '0')
  onTestFinished(() => void vi.unstubAllEnvs())
}

/** How often a right program may fail one assertion of a rate. */
const FALSE_ALARMS = 1e-4

/** Asserts that an event has at most this probability, by a one-sided binomial test over so many seeds. */
export function expectRateAtMost(probability: number, seeds: number, happens: (seed: number) => boolean): void {
  let count = 0
  for (let seed = 1; seed <= seeds; seed++) if (happens(seed)) count++
  expect(count, `of ${seeds} seeds`).toBeLessThanOrEqual(binomialQuantile(seeds, probability, 1 - FALSE_ALARMS))
}

function binomialQuantile(trials: number, probability: number, level: number): number {
  let mass = (1 - probability) ** trials
  let count = 0
  for (let sum = mass; sum < level; sum += mass) {
    mass *= ((trials - count) / (count + 1)) * (probability / (1 - probability))
    count++
  }
  return count
}
