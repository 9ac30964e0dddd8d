import { availableParallelism } from 'node:os'
import { defineConfig, type TestProjectInlineConfiguration } from 'vitest/config'
import { passedFiles, progressReporter } from '../test/tiers/tiers.ts'
import { failureReporter } from '../test/support/failure-reporter.ts'
import { LongFilesFirst } from '../test/tiers/sequencer.ts'
import { outcomeReporter } from '../test/tiers/skips.ts'
import { timeReporter } from '../test/tiers/times.ts'
import { FULL, SOAK, TEST_SEED } from '../test/support/full.ts'

const {
  NIGHTSHIFT_TEST_PROGRESS: progress,
  NIGHTSHIFT_TEST_STAGE: stage,
  NIGHTSHIFT_TEST_OUTCOMES: outcomes
} = process.env
// all test processes share one seed
process.env['NIGHTSHIFT_SEED'] = String(TEST_SEED)
if (SOAK) {
  process.env['NIGHTSHIFT_SEED_OFFSET'] = String(TEST_SEED - 1)
  process.stdout.write(`NIGHTSHIFT_SEED=${TEST_SEED} replays this run\n`)
}

const isResumable = progress !== undefined && stage !== undefined
const recorders = isResumable ? [progressReporter(stage, progress)] : []
if (outcomes !== undefined) recorders.push(outcomeReporter(outcomes))
const passed = isResumable ? passedFiles(stage, progress) : []
const SLOW = FULL || process.env['NIGHTSHIFT_TEST_SLOW'] === '1'
const longerTiers = Object.entries({ slow: SLOW, full: FULL, soak: SOAK })
  .filter(([, isEnabled]) => !isEnabled)
  .map(([tier]) => `test/**/*.${tier}.test.ts`)

/** Directories whose tests need no node, sandbox or system package: the quick tier. */
const UNIT = [
  ...['coordinator', 'dashboard', 'runtime/hardware', 'kernel', 'ledger', 'market', 'model', 'service', 'simulation'],
  ...['storage', 'util', 'verification', 'worker']
]
const SETUP = ['test/support/setup.ts']
/** Timeouts report hangs. They are far above what a busy machine needs. */
const TIMEOUT_MS = SLOW ? 900_000 : 300_000

const testsIn = (dirs: readonly string[]): string[] => dirs.map(dir => `test/${dir}/**/*.test.ts`)

function project(
  name: string,
  dirs: readonly string[],
  { exclude = [], ...options }: NonNullable<TestProjectInlineConfiguration['test']> = {}
): TestProjectInlineConfiguration {
  return {
    test: {
      name,
      include: testsIn(dirs),
      exclude: [...exclude, ...longerTiers, ...passed],
      globalSetup: 'test/support/build.ts',
      setupFiles: SETUP,
      isolate: false,
      restoreMocks: true,
      testTimeout: TIMEOUT_MS,
      hookTimeout: TIMEOUT_MS,
      expect: { poll: { timeout: 60_000 } },
      ...options
    }
  }
}

export default defineConfig({
  test: {
    reporters: ['default', timeReporter(stage), ...(SLOW ? [failureReporter] : []), ...recorders],
    passWithNoTests: passed.length > 0,
    // passing tests are listed only above this
    slowTestThreshold: 30_000,
    // many tests wait for processes and timers, so two cores need more than two workers
    maxWorkers: Math.max(4, availableParallelism()),
    sequence: { sequencer: LongFilesFirst },
    projects: [
      project('unit', UNIT, { globalSetup: 'test/support/generate.ts' }),
      project('integration', ['*'], { exclude: testsIn([...UNIT, 'e2e', 'buckets', 'containers']) }),
      project('e2e', ['e2e']),
      project('buckets', ['buckets']),
      project('containers', ['containers'], {
        setupFiles: [...SETUP, 'test/containers/support/setup.ts'],
        fileParallelism: false,
        // vitest refuses to run a serial project in one group with parallel ones
        sequence: { groupOrder: 1 }
      })
    ]
  }
})
