// Prints the files of a share for one stage of scripts/test:
//
//     npx tsx test/shares/main.ts NUMBER|all|commit STAGE
import { execFileSync } from 'node:child_process'
import { filesOf, SHARE_COUNT, sharesOf, STAGES } from './shares.ts'

const [share = '', stageName] = process.argv.slice(2)
const stage = STAGES.find(name => name === stageName)

/** By the hour of the commit, rather than its hash, so that a prompt fix meets the test that failed. */
function shareOfCommit(): number {
  const seconds = Number(execFileSync('git', ['log', '-1', '--format=%ct'], { encoding: 'utf8' }))
  const number = (Math.floor(seconds / 3600) % SHARE_COUNT) + 1
  if (stage === 'nodes') console.error(`this commit runs share ${number} of ${SHARE_COUNT}`)
  return number
}

const number = share === 'commit' ? shareOfCommit() : Number(share)
const files = stage === undefined ? undefined : share === 'all' ? filesOf(stage) : sharesOf(stage)[number - 1]
if (files === undefined) throw new Error(`usage: 1-${SHARE_COUNT}|all|commit ${STAGES.join('|')}`)
for (const file of files) console.log(file)
