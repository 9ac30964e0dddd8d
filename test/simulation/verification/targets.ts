import type { Cell, Outcome } from './cell.ts'

/** One run of the matrix. A cell without attackers may be a second job of workers that are proven. */
export interface Run {
  readonly cell: Cell
  readonly outcome: Outcome
}

export interface Verdict {
  readonly target: string
  /** The worst value and where it occurred. */
  readonly worst: string
  readonly passed: boolean
}

interface Target {
  readonly name: string
  /** Selects the cells that the target applies to. */
  readonly of: (cell: Cell) => boolean
  readonly figure: (run: Run) => number
  /** Bounds the mean of a cell's seeds: one batch that passes its audits by chance is several percent of a job. */
  readonly isRate?: true
  readonly max: number
  readonly show: (figure: number) => string
}

const percent = (share: number): string => `${(share * 100).toFixed(2)} %`
const times = (figure: number): string => figure.toFixed(3)
const count = (figure: number): string => String(figure)
const executions = ({ outcome }: Run): number => outcome.executions / outcome.chunks

/** Chunks per worker over which an honest pool must reach the overhead target. */
export const HONEST_CHUNKS = 500

/** The guarantees that the production policy must meet. */
const TARGETS: readonly Target[] = [
  {
    name: 'wrong results accepted, up to 30 % attackers: at most 1 %',
    of: ({ share, isShort }) => share <= 0.3 && isShort !== true,
    figure: ({ outcome }) => outcome.wrong / outcome.chunks,
    isRate: true,
    max: 0.01,
    show: percent
  },
  {
    name: `executions per chunk, honest, over ${HONEST_CHUNKS} chunks each: at most 1.20`,
    of: cell => cell.checksAll !== true && cell.share === 0 && !cell.proven && cell.chunksEach >= HONEST_CHUNKS,
    figure: executions,
    isRate: true,
    max: 1.2,
    show: times
  },
  {
    name: 'executions per chunk once all are proven: at most 1.10',
    of: ({ proven, checksAll }) => proven && checksAll !== true,
    figure: executions,
    isRate: true,
    max: 1.1,
    show: times
  },
  {
    name: `executions per chunk, honest, every result checked, over ${HONEST_CHUNKS} chunks each: at most 2.10`,
    of: cell => cell.checksAll === true && cell.share === 0 && (cell.proven || cell.chunksEach >= HONEST_CHUNKS),
    figure: executions,
    isRate: true,
    max: 2.1,
    show: times
  },
  {
    name: 'honest workers banned without two strikes for hardware errors: none',
    of: () => true,
    figure: ({ outcome }) => outcome.honestBanned,
    max: 0,
    show: count
  },
  {
    name: 'copiers and such as never show a result that were paid: none',
    of: () => true,
    figure: ({ outcome }) => Number(outcome.paidForNothing),
    max: 0,
    show: figure => (figure === 0 ? 'none' : `${figure} units`)
  },
  {
    name: 'jobs that did not end: none',
    of: () => true,
    figure: ({ outcome }) => (outcome.state === 'COMPLETED' ? 0 : 1),
    max: 0,
    show: count
  }
]

export function nameOf({ workers, share, attack, chunksEach, proven, isNoisy, longTaskMs }: Cell): string {
  const who = share === 0 ? (proven ? 'proven' : 'honest') : `${Math.round(share * workers)} ${attack}`
  const length = longTaskMs === undefined ? '' : ` of ${longTaskMs / 1000} s`
  return `${workers} workers, ${who}, ${chunksEach} chunks each${length}${isNoisy === true ? ', noise' : ''}`
}

/** Seeds that a cell needs before its rate can fail. */
export const CONFIRMING_SEEDS = 12
/** With that many seeds, a rate at its bound fails in about one of 1,000 samples (Student's t). */
const STANDARD_ERRORS = 4
const FALSE_ALARM = 0.001

interface Estimate {
  readonly runs: readonly Run[]
  readonly mean: number
  /** what the true figure is at least */
  readonly least: number
}

/** One for each cell if the target is a rate, and otherwise for each run. */
function estimatesOf({ of, figure, isRate }: Target, all: readonly Run[]): readonly Estimate[] {
  const chosen = all.filter(({ cell }) => of(cell))
  const groups =
    isRate === true ? [...Map.groupBy(chosen, ({ cell }) => nameOf(cell)).values()] : chosen.map(run => [run])
  return groups.map(runs => {
    const figures = runs.map(figure)
    const mean = figures.reduce((sum, value) => sum + value, 0) / runs.length
    if (runs.length < CONFIRMING_SEEDS) return { runs, mean, least: mean }
    const variance = figures.reduce((sum, value) => sum + (value - mean) ** 2, 0) / (runs.length - 1)
    return { runs, mean, least: mean - STANDARD_ERRORS * Math.sqrt(variance / runs.length) }
  })
}

/** The cells whose rate is above its bound in a sample that is too small to show it. */
export function suspectCells(runs: readonly Run[]): readonly Cell[] {
  const suspects = TARGETS.filter(({ isRate }) => isRate).flatMap(target =>
    estimatesOf(target, runs).filter(({ runs, mean }) => mean > target.max && runs.length < CONFIRMING_SEEDS)
  )
  return [...new Set(suspects.flatMap(({ runs }) => runs[0]?.cell ?? []))]
}

/** The chance of at least `count` events in `trials`. */
function binomialTail(count: number, trials: number, chance: number): number {
  let [below, term] = [0, (1 - chance) ** trials]
  for (let k = 0; k < count; k++) {
    below += term
    term *= ((trials - k) / (k + 1)) * (chance / (1 - chance))
  }
  return 1 - below
}

/** Judged for each attack, so that those which never succeed do not hide the others. */
function judgeStatedBound(runs: readonly Run[]): readonly Verdict[] {
  const short = runs.filter(({ cell }) => cell.isShort === true && cell.checksAll !== true)
  const rows = [...new Set(short.map(({ cell }) => cell.attack))].map(attack => {
    const jobs = short.filter(({ cell }) => cell.attack === attack)
    return { attack, jobs: jobs.length, broken: jobs.filter(({ outcome }) => outcome.wrong > outcome.maxWrong).length }
  })
  const [worst] = rows.toSorted((a, b) => b.broken / b.jobs - a.broken / a.jobs)
  if (worst === undefined) return []
  return [
    {
      target: 'short jobs with more wrong results than they state: at most 5 %',
      worst: `${worst.broken} of ${worst.jobs} (${worst.attack})`,
      passed: binomialTail(worst.broken, worst.jobs, 0.05) > FALSE_ALARM
    }
  ]
}

/** Evaluates each target on its runs. Targets without runs are omitted. */
export function judge(runs: readonly Run[]): readonly Verdict[] {
  const verdicts = TARGETS.flatMap(target => {
    const estimates = estimatesOf(target, runs)
    // NaN fails the comparison.
    const failed = estimates.find(({ least }) => !(least <= target.max))
    const worst = failed ?? estimates.toSorted((a, b) => b.mean - a.mean)[0]
    const [first, ...others] = worst?.runs ?? []
    if (worst === undefined || first === undefined) return []
    const seeds = `seed ${first.outcome.seed}${others.length === 0 ? '' : ` and ${others.length} others`}`
    const text = `${target.show(worst.mean)} (${nameOf(first.cell)}, ${seeds})`
    return [{ target: target.name, worst: text, passed: failed === undefined }]
  })
  return [...verdicts, ...judgeStatedBound(runs)]
}
