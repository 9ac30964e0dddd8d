/** A measurement, its baseline from the same run, and their ratio (higher is better). */
export interface Measurement {
  readonly name: string
  readonly value: string
  readonly baseline: string
  readonly ratio: number
  readonly goal: number
}

export function printMeasurements(measurements: readonly Measurement[]): void {
  for (const { name, value, baseline, ratio, goal } of measurements) {
    console.log(
      `${name}\n    ${value}, baseline ${baseline}: ` +
        `ratio ${ratio.toFixed(2)} (goal ${Number(goal.toFixed(2))}) ${ratio >= goal ? 'reached' : 'not reached'}`
    )
  }
}

export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.floor(sorted.length / 2)] ?? NaN
}

/** How often a benchmark repeats a measurement, of which it reports the median. */
export const ROUNDS = Number(process.env['NIGHTSHIFT_BENCH_ROUNDS'] ?? 3)

/** The run with the median of a figure. */
export async function medianRun<T>(measure: () => Promise<T>, figureOf: (run: T) => number): Promise<T> {
  const runs: T[] = []
  for (let round = 0; round < ROUNDS; round++) runs.push(await measure())
  return runs.sort((a, b) => figureOf(a) - figureOf(b))[Math.floor(runs.length / 2)] as T
}
