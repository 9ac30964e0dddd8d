// Prints the files of a tier for one stage of scripts/test.
import { ciFiles, remainingFiles, STAGES } from './tiers.ts'

const [tier, stageName] = process.argv.slice(2)
const stage = STAGES.find(name => name === stageName)
if (stage === undefined) throw new Error(`usage: slow|full ${STAGES.join('|')}`)
const selected = ciFiles()
for (const file of remainingFiles(stage, process.env['NIGHTSHIFT_TEST_PROGRESS']))
  if (selected.includes(file) === (tier === 'slow')) console.log(file)
