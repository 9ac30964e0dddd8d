// "npm test" runs the unit tests. Given a path, it runs the tests there, whatever their project or tier.
import { fileURLToPath } from 'node:url'

const args = process.argv.slice(2)
const paths = args.filter(arg => /^(\.\/)?test(\/|$)/.test(arg))
const selectsByPath = paths.length > 0 && !args.includes('--project')
if (selectsByPath && paths.some(path => path.includes('.slow'))) process.env.NIGHTSHIFT_TEST_SLOW = '1'
if (selectsByPath && paths.some(path => path.includes('.full'))) process.env.NIGHTSHIFT_TEST_FULL = '1'
if (selectsByPath && paths.some(path => path.includes('.soak'))) process.env.NIGHTSHIFT_TEST_SOAK = '1'

const vitest = new URL('../node_modules/vitest/vitest.mjs', import.meta.url)
const project = selectsByPath ? [] : ['--project', 'unit']
process.argv.splice(
  1,
  Infinity,
  fileURLToPath(vitest),
  'run',
  '--config',
  'config/vitest.config.ts',
  ...project,
  ...args
)
await import(vitest.href)
