// Fails if a run of scripts/release or scripts/soak has skipped a test that permitted-skips.txt does not list.
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { unlistedSkips } from './skips.ts'
import { linesOf } from './tiers.ts'

const [state = ''] = process.argv.slice(2)
const files = readdirSync(state).filter(name => name === 'outcomes' || name.endsWith('.pytest'))
const outcomes = files.flatMap(name => linesOf(join(state, name)))
if (outcomes.length === 0) throw new Error(`${state} records no test`)

const unlisted = unlistedSkips(outcomes, linesOf('test/tiers/permitted-skips.txt'))
for (const name of unlisted) console.error(`skipped: ${name}`)
if (unlisted.length > 0) process.exitCode = 1
