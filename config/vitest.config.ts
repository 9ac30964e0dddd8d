import { availableParallelism } from 'node:os'
import { defineConfig } from 'vitest/config'

/** Many wait for processes and deadlines much of the time: three at a time keep two cores busy. */
const maxWorkers = Math.max(3, availableParallelism())
const full = process.env.NIGHTSHIFT_TEST_FULL === '1'
const slow = full || process.env.NIGHTSHIFT_TEST_SLOW === '1'
const longer = [...(full ? [] : ['test/**/*.full.test.ts']), ...(slow ? [] : ['test/**/*.slow.test.ts'])]
const shared = {
  setupFiles: ['src/network/polyfill.ts', 'test/support/setup.ts'],
  expect: { poll: { timeout: 60_000 } }
}

export default defineConfig({
  test: {
    globalSetup: 'test/support/build.ts',
    maxWorkers,
    projects: [
      {
        test: {
          ...shared,
          name: 'unit',
          include: ['test/**/*.test.ts'],
          exclude: ['test/e2e/**', 'test/containers/**', 'test/buckets/**', ...longer],
          // loading the program anew for each file would take as long as the tests
          isolate: false,
          restoreMocks: true,
          // a limit for what hangs, not for what is slow on a busy machine
          testTimeout: 120_000,
          hookTimeout: 120_000
        }
      },
      {
        test: {
          ...shared,
          name: 'e2e',
          include: ['test/e2e/**/*.test.ts'],
          exclude: longer,
          isolate: false,
          testTimeout: 300_000,
          hookTimeout: 60_000,
          // after the unit tests, where both are run
          sequence: { groupOrder: 1 }
        }
      },
      {
        test: {
          ...shared,
          name: 'buckets',
          include: ['test/buckets/**/*.test.ts'],
          exclude: longer,
          isolate: false,
          testTimeout: 180_000,
          hookTimeout: 180_000,
          // after the unit tests, where both are run
          sequence: { groupOrder: 1 }
        }
      },
      {
        test: {
          ...shared,
          name: 'containers',
          setupFiles: [...shared.setupFiles, 'test/containers/support/setup.ts'],
          include: ['test/containers/**/*.test.ts'],
          exclude: longer,
          isolate: false,
          testTimeout: 180_000,
          hookTimeout: 180_000,
          fileParallelism: false
        }
      }
    ]
  }
})
