// The built-in comparator's program. It reads untrusted results, so run-comparator.ts starts it in a sandbox.
import { writeFileSync } from 'node:fs'
import type { CompareSettings } from '../../model/comparison.ts'
import { filesBelow, outputPath, variable } from '../engines/programs/program.ts'
import { compareFiles } from './compare-files.ts'

const dirs = [variable('FIRST_RESULT_DIR'), variable('SECOND_RESULT_DIR')] as const
const paths = filesBelow(dirs[0]).map(({ name }) => name)
const settings = JSON.parse(variable('COMPARE_SETTINGS')) as CompareSettings
writeFileSync(outputPath('comparison.json'), JSON.stringify(await compareFiles(dirs, paths, settings)))
