import { parseArgs } from 'node:util'
import { costAmongProven, costWithNewcomers } from './costs.ts'
import { simulateLab } from './month.ts'

// Prints what a lab gets from honest volunteers: "costs" for runs per chunk, and "month" for a lab's month.

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    seed: { type: 'string', default: '1' },
    days: { type: 'string', default: '30' },
    volunteers: { type: 'string', default: '50' },
    slots: { type: 'string', default: '1' },
    minutes: { type: 'string', default: '60' },
    cheaters: { type: 'string', default: '0.05' },
    faulty: { type: 'string', default: '0' },
    /** percent; without it, every result is checked */
    confidence: { type: 'string' },
    first: { type: 'boolean', default: false }
  }
})
const seed = Number(values.seed)
const confidence = values.confidence === undefined ? undefined : Number(values.confidence)
const parts = positionals.length === 0 ? ['costs', 'month'] : positionals
const percent = (share: number): string => `${(100 * share).toFixed(1)} %`

if (parts.includes('costs')) {
  console.log('runs per chunk among ten proven volunteers, 3,000 chunks')
  for (const seconds of [5, 20, 60, 600, 7200])
    console.log(
      `  tasks of ${seconds} s: ${costAmongProven({ seed, taskMs: seconds * 1000, chunks: 3000, confidence }).toFixed(3)}`
    )
  console.log('runs per chunk among thirty volunteers who come and go, 9,000 chunks')
  for (const seconds of [60, 7200])
    console.log(
      `  tasks of ${seconds} s: ${costWithNewcomers({ seed, taskMs: seconds * 1000, chunks: 9000, confidence }).toFixed(3)}`
    )
}
if (parts.includes('month')) {
  const report = simulateLab({
    seed,
    days: Number(values.days),
    volunteers: Number(values.volunteers),
    slots: Number(values.slots),
    taskMs: Number(values.minutes) * 60_000,
    cheaters: Number(values.cheaters),
    faulty: Number(values.faulty),
    confidence,
    isFirstMonth: values.first
  })
  console.log(`${values.days} days, ${report.arrivals} volunteers in all, ${report.chunks} chunks from honest ones`)
  console.log(`  yield: ${percent(report.yield)}`)
  for (const [cause, share] of report.lost) console.log(`  lost, ${cause}: ${percent(share)}`)
  console.log(`  finished honest work that stays unpaid: ${percent(report.unpaid)}`)
  console.log(
    `  wrong results: ${report.wrongRuns} computed, ${report.wrong} accepted, and ${report.revoked} more accepted but revoked`
  )
  console.log(`  honest volunteers banned: ${report.honestBanned}`)
}
