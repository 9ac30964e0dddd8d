// Prints the files of a tier for one stage of scripts/test or scripts/soak.
import { ciFiles, remainingFiles, soakFiles, STAGES } from './tiers.ts'

const [tier, stageName] = process.argv.slice(2)
const stage = STAGES.find(name => name === stageName)
if (stage === undefined) throw new Error(`usage: slow|full|soak ${STAGES.join('|')}`)

const inCi = ciFiles()
const remaining = remainingFiles(stage, process.env['NIGHTSHIFT_TEST_PROGRESS'])
const files = tier === 'soak' ? soakFiles() : remaining.filter(file => inCi.includes(file) === (tier === 'slow'))
for (const file of files) console.log(file)
