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
  /**
   * Aggregates a cell's seeds, because one batch that passes its audits by chance is several percent of a small job.
   */
  readonly together?: true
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
    together: true,
    max: 0.01,
    show: percent
  },
  {
    name: `executions per chunk, honest, over ${HONEST_CHUNKS} chunks each: at most 1.20`,
    of: cell => cell.checksAll !== true && cell.share === 0 && !cell.proven && cell.chunksEach >= HONEST_CHUNKS,
    figure: executions,
    max: 1.2,
    show: times
  },
  {
    name: 'executions per chunk once all are proven: at most 1.10',
    of: ({ proven, checksAll }) => proven && checksAll !== true,
    figure: executions,
    max: 1.1,
    show: times
  },
  {
    name: `executions per chunk, honest, every result checked, over ${HONEST_CHUNKS} chunks each: at most 2.10`,
    of: cell => cell.checksAll === true && cell.share === 0 && (cell.proven || cell.chunksEach >= HONEST_CHUNKS),
    figure: executions,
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

/** Merges all seeds of each cell into one run. */
function aggregateSeeds(runs: readonly Run[]): readonly Run[] {
  const cells = new Map<string, Run>()
  for (const { cell, outcome } of runs) {
    const before = cells.get(nameOf(cell))?.outcome
    cells.set(nameOf(cell), {
      cell,
      outcome:
        before === undefined
          ? outcome
          : { ...before, chunks: before.chunks + outcome.chunks, wrong: before.wrong + outcome.wrong }
    })
  }
  return [...cells.values()]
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
      passed: worst.broken <= 0.05 * worst.jobs
    }
  ]
}

/** Evaluates each target on its runs. Targets without runs are omitted. */
export function judge(runs: readonly Run[]): readonly Verdict[] {
  const verdicts = TARGETS.flatMap(({ name, of, figure, together, max, show }) => {
    const chosen = runs.filter(({ cell }) => of(cell))
    const about = together === true ? aggregateSeeds(chosen) : chosen
    const worst = about.reduce<Run | undefined>(
      (far, run) => (far === undefined || figure(run) > figure(far) ? run : far),
      undefined
    )
    if (worst === undefined) return []
    const seen = figure(worst)
    // NaN fails the comparison.
    return [
      {
        target: name,
        worst: `${show(seen)} (${nameOf(worst.cell)}, seed ${worst.outcome.seed}${together === true && runs.filter(({ cell }) => nameOf(cell) === nameOf(worst.cell)).length > 1 ? ' and others' : ''})`,
        passed: seen <= max
      }
    ]
  })
  return [...verdicts, ...judgeStatedBound(runs)]
}
