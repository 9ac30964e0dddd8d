import { runInProcessPool } from '../farm.ts'
import type { Attack } from './attackers.ts'
import type { Item } from './cell-process.ts'
import type { Cell, Outcome } from './cell.ts'
import { HONEST_CHUNKS, type Run } from './targets.ts'

export interface Matrix {
  readonly pools: readonly number[]
  readonly shares: readonly number[]
  readonly attacks: readonly Attack[]
  readonly chunksEach: number
  /** Minimum chunks per cell, since small samples are noisy. Defaults to 0. */
  readonly leastChunks?: number
  /** Adds cells without attackers: a first job, one long enough to amortize probation, and one with proven workers. */
  readonly honest: boolean
  /** see `Cell` */
  readonly coreHours?: number
  /** Repeats each cell with honest noise. */
  readonly noise?: boolean
}

/** All cells with at least one attacker, plus the honest baselines. */
export function cellsOf({
  pools,
  shares,
  attacks,
  chunksEach,
  leastChunks = 0,
  honest,
  coreHours,
  noise = false
}: Matrix): readonly Cell[] {
  return pools.flatMap(workers => {
    const plain: Cell = {
      attack: 'naive',
      share: 0,
      workers,
      chunksEach: Math.max(chunksEach, Math.ceil(leastChunks / workers)),
      proven: false,
      ...(coreHours === undefined ? {} : { coreHours })
    }
    const cells = [
      ...(honest
        ? [plain, { ...plain, chunksEach: HONEST_CHUNKS }, { ...plain, chunksEach: HONEST_CHUNKS / 2, proven: true }]
        : []),
      ...attacks.flatMap(attack =>
        shares.filter(share => Math.round(share * workers) > 0).map(share => ({ ...plain, attack, share }))
      )
    ]
    return noise ? [...cells, ...cells.map(cell => ({ ...cell, isNoisy: true }))] : cells
  })
}

/** Jobs of 20 to 200 chunks, in which a sample easily misses a wrong result. Run them with many seeds. */
export function shortCells(attacks: readonly Attack[]): readonly Cell[] {
  return attacks.flatMap(attack =>
    [2, 6, 20].map(chunksEach => ({
      attack,
      share: 0.3,
      workers: 10,
      chunksEach,
      proven: false,
      isShort: true,
      isNoisy: attack !== 'invented class'
    }))
  )
}

/** Runs every cell with every seed on all cores, longest first to shorten the tail. */
export async function runCells(cells: readonly Cell[], seeds: readonly number[]): Promise<readonly Run[]> {
  const size = ({ workers, chunksEach }: Cell): number => workers * chunksEach
  const items = cells
    .flatMap(cell => seeds.map((seed): Item => ({ cell, seed })))
    .sort((a, b) => size(b.cell) - size(a.cell))
  const runs: Run[] = []
  await runInProcessPool<Item, Outcome>(new URL('cell-process.ts', import.meta.url), items, (outcome, { cell }) => {
    runs.push({ cell, outcome })
    return true
  })
  return runs
}
