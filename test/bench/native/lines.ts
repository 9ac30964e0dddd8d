/** A row of the results table. If `seen` is absent, `why` says why it was not measured. */
export interface Line {
  readonly what: string
  readonly goal: string
  readonly seen?: string
  readonly reached?: boolean
  readonly why?: string
}

/** A row whose value must not exceed `goal`. */
export function atMost(goal: number, unit: string, what: string, value: number, seen: string): Line {
  return { what, goal: `at most ${goal}${unit}`, seen, reached: value <= goal }
}

export function atLeast(goal: number, unit: string, what: string, value: number, seen: string): Line {
  return { what, goal: `at least ${goal}${unit}`, seen, reached: value >= goal }
}

/** The benchmark cannot run on this machine. The message gives the remedy. */
export class NotMeasured extends Error {}

/** Formats a Markdown table row for the docs. */
export function tableLine({ what, goal, seen, reached, why }: Line): string {
  const found =
    seen === undefined ? `not measured: ${why ?? 'no reason'}` : reached === true ? seen : `${seen}, **missed**`
  return `| ${[what, goal, found.replaceAll(/\s*\n\s*/g, ' ').replaceAll('|', '\\|')].join(' | ')} |`
}
