import { parseArgs } from 'node:util'
import { ATTACKS } from './attackers.ts'
import type { Cell } from './cell.ts'
import { cellsOf, runCells, shortCells } from './matrix.ts'
import { CONFIRMING_SEEDS, judge, nameOf, suspectCells } from './targets.ts'

const { values } = parseArgs({
  options: {
    /** the highest tolerated share of attackers in two pools, one of them with noise; the seed chooses which */
    quick: { type: 'boolean', default: false },
    /** jobs state `--confidence 99`, and sample; otherwise they check every result */
    sampled: { type: 'boolean', default: false },
    /** the app is warm */
    warm: { type: 'boolean', default: false },
    runs: { type: 'string', default: '1' },
    seed: { type: 'string', default: '1' },
    workers: { type: 'string' },
    share: { type: 'string' },
    attack: { type: 'string' },
    /** Core-hours per chunk. Disables reference runs. */
    hours: { type: 'string' },
    chunks: { type: 'string' },
    /** `sampled` or `plausibility`: a sampled checker verifies the results, and its runs are reported */
    checker: { type: 'string' },
    /** for each seed, attack and size */
    'short-jobs': { type: 'string', default: '20' },
    'min-chunks': { type: 'string' },
    /** Task lengths; 0 is a tenth of a second. With --quick, the seed chooses one for each cell. */
    seconds: { type: 'string', default: '0,60,7200' }
  }
})
const isExpensive = values.hours !== undefined
const pools = (values.workers ?? (isExpensive ? '10,20' : values.quick ? '4,10' : '4,10,40')).split(',').map(Number)
const shares = (values.share ?? (values.quick || isExpensive ? '0.3' : '0.1,0.2,0.3,0.4')).split(',').map(Number)
const checker = (['sampled', 'plausibility'] as const).find(kind => kind === values.checker)
if (checker !== values.checker) throw new Error('--checker is sampled or plausibility')
const checksAll = !values.sampled && checker === undefined
const attacks = ATTACKS.filter(name => values.attack === undefined || name === values.attack)
const seeds = Array.from({ length: Number(values.runs) }, (_, i) => Number(values.seed) + i)
const chunksEach = Number(values.chunks ?? (isExpensive ? 10 : 100))

/** Minimum chunks per cell. With fewer, one batch that passes by chance amounts to several percent. */
const MIN_CHUNKS = Number(values['min-chunks'] ?? (isExpensive ? 200 : 2000))

const lengths = isExpensive ? [0] : values.seconds.split(',').map(seconds => 1000 * Number(seconds))

function withLengths(cell: Cell, index: number): readonly Cell[] {
  const chosen = values.quick ? [lengths[(index + Number(values.seed)) % lengths.length] ?? 0] : lengths
  return chosen.map(longTaskMs => ({
    ...cell,
    checker,
    checksAll,
    isWarm: values.warm,
    ...(longTaskMs === 0 ? {} : { longTaskMs })
  }))
}

const noisyPool = pools[Number(values.seed) % pools.length]
const cells = cellsOf({
  pools,
  shares,
  attacks,
  chunksEach,
  leastChunks: MIN_CHUNKS,
  noise: true,
  honest: values.attack === undefined && !isExpensive,
  ...(isExpensive ? { coreHours: Number(values.hours) } : {})
})
  .filter(cell => !values.quick || (cell.isNoisy === true) === (cell.workers === noisyPool))
  .flatMap(withLengths)
const startedAt = performance.now()
console.log(
  `${checksAll ? 'every result checked' : 'confidence 99 %'}; an honest machine gets one chunk in 10,000 wrong; ` +
    `attackers come back under new names; seeds ${seeds.join(' ')}`
)
const SHORT_JOBS_PER_SEED = Number(values['short-jobs'])
const shortSeeds = seeds.flatMap(seed =>
  Array.from({ length: SHORT_JOBS_PER_SEED }, (_, i) => seed * SHORT_JOBS_PER_SEED + i)
)
const runs = [
  ...(await runCells(cells, seeds)),
  ...(isExpensive ? [] : await runCells(shortCells(attacks).flatMap(withLengths), shortSeeds))
]
const furtherSeeds = Array.from({ length: CONFIRMING_SEEDS }, (_, i) => Number(values.seed) + seeds.length + i)
runs.push(...(await runCells(suspectCells(runs), furtherSeeds)))

function formatMetrics(cell: Cell): string {
  const outcomes = runs.filter(run => run.cell === cell).map(({ outcome }) => outcome)
  const wrong = Math.max(...outcomes.map(outcome => outcome.wrong / outcome.chunks))
  const cost =
    outcomes.reduce((sum, { executions, checks }) => sum + (checker === undefined ? executions : checks), 0) /
    outcomes.reduce((sum, { chunks }) => sum + chunks, 0)
  return `${(wrong * 100).toFixed(2)} % ${cost.toFixed(2)}`.padStart(14)
}

for (const [workers, ms] of pools.flatMap(size => lengths.map(length => [size, length] as const))) {
  const ofPool = cells.filter(cell => cell.workers === workers && (cell.longTaskMs ?? 0) === ms)
  console.log(
    `\n${workers} workers, ${ms === 0 ? 'short tasks' : `tasks of ${ms / 1000} s`}: worst share of wrong results accepted, and ${checker === undefined ? 'executions' : 'checks'} per chunk`
  )
  for (const cell of ofPool.filter(({ share }) => share === 0))
    console.log(`  ${nameOf(cell).padEnd(46)}${formatMetrics(cell)}`)
  console.log(
    `  ${`attackers, ${Math.max(chunksEach, Math.ceil(MIN_CHUNKS / workers))} chunks each`.padEnd(32)}` +
      shares.map(share => `f = ${share}`.padStart(14)).join('')
  )
  for (const isNoisy of [undefined, true])
    for (const attack of attacks) {
      const row = shares.map(share =>
        ofPool.find(cell => cell.attack === attack && cell.share === share && cell.isNoisy === isNoisy)
      )
      if (row.every(cell => cell === undefined)) continue
      const name = isNoisy === true ? `${attack}, noise` : attack
      console.log(
        `  ${name.padEnd(32)}${row.map(cell => (cell === undefined ? '-'.padStart(14) : formatMetrics(cell))).join('')}`
      )
    }
}
console.log(`\n${runs.length} runs in ${((performance.now() - startedAt) / 1000).toFixed(0)} s`)
console.log(
  `honest workers banned for two hardware errors: ${runs.reduce((sum, run) => sum + run.outcome.faultyBanned, 0)}`
)
for (const { target, worst, passed } of judge(runs)) {
  console.log(`${passed ? 'PASS' : 'FAIL'}  ${target}\n      worst: ${worst}`)
  if (!passed) process.exitCode = 1
}
