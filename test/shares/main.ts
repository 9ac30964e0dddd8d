// Prints the files of a share for one stage of scripts/test:
//
//     npx tsx test/shares/main.ts NUMBER|all|commit STAGE
import { filesOf, SHARE_COUNT, shareNumber, sharesOf, STAGES } from './shares.ts'

const [share = '', stageName] = process.argv.slice(2)
const stage = STAGES.find(name => name === stageName)

const number = shareNumber(share)
if (share === 'commit' && stage === 'nodes') console.error(`this commit runs share ${number} of ${SHARE_COUNT}`)
const files = stage === undefined ? undefined : number === undefined ? filesOf(stage) : sharesOf(stage)[number - 1]
if (files === undefined) throw new Error(`usage: 1-${SHARE_COUNT}|all|commit ${STAGES.join('|')}`)
for (const file of files) console.log(file)
