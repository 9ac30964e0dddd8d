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
