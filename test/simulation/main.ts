import { parseArgs } from 'node:util'
import { runCommandSeed } from './commands/run-seed.ts'
import { runSeed, type SeedResult } from './world/run-seed.ts'
import { runSeeds } from './world/run-seeds.ts'
import { Stats } from './world/stats.ts'

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '100' },
    seed: { type: 'string' },
    from: { type: 'string', default: '1' },
    processes: { type: 'string' },
    commands: { type: 'boolean', default: false },
    trace: { type: 'boolean', default: false },
    'keep-going': { type: 'boolean', default: false }
  }
})

const total = new Stats()
const invariants = new Stats()
const startedAt = performance.now()
let [seeds, events, virtualMs] = [0, 0, 0]

/** Adds a result to the totals and prints any violation. Returns false to stop the run. */
function recordResult(result: SeedResult): boolean {
  const { seed, violation } = result
  seeds++
  events += result.events
  virtualMs += result.virtualMs
  total.addAll(result.stats)
  if (seeds % 500 === 0) console.error(`${seeds} seeds, the last one ${seed}`)
  if (violation === undefined) return true
  invariants.count(violation.invariant)
  console.log(`seed ${seed}, event ${violation.event}: ${violation.what}`)
  for (const line of violation.recent) console.log(`    ${line}`)
  console.log(`replay: npm run sim --${values.commands ? ' --commands' : ''} --seed ${seed} --trace`)
  process.exitCode = 1
  return values['keep-going']
}

if (values.seed === undefined && values.commands) {
  const first = Number(values.from)
  for (let seed = first; seed < first + Number(values.seeds); seed++) if (!recordResult(runCommandSeed(seed))) break
} else if (values.seed === undefined) {
  await runSeeds(
    {
      first: Number(values.from),
      count: Number(values.seeds),
      ...(values.processes === undefined ? {} : { processes: Number(values.processes) })
    },
    recordResult
  )
} else {
  const run = values.commands ? runCommandSeed : runSeed
  const result = await run(
    Number(values.seed),
    values.trace
      ? line => {
          console.log(line)
        }
      : undefined
  )
  recordResult(result)
  console.log(`seed ${values.seed}: trace ${result.digest}`)
}
const seconds = (performance.now() - startedAt) / 1000
console.log(
  `${seeds} seeds, ${events} events, ${(virtualMs / 3_600_000).toFixed(1)} h of virtual time in ${seconds.toFixed(1)} s`
)
for (const [what, times] of [...total.counts].sort(([a], [b]) => (a < b ? -1 : 1))) console.log(`  ${what}: ${times}`)
console.log(
  [...invariants.counts].map(([what, times]) => `VIOLATED ${times} times: ${what}`).join('\n') || 'no violation'
)
