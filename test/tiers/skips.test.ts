import { expect, it } from 'vitest'
import { unlistedSkips } from './skips.ts'

it('reports the skipped tests that ran in no stage and are not permitted', () => {
  const outcomes = [
    'skipped\ta.test.ts > needs an engine',
    'passed\ta.test.ts > needs an engine',
    'skipped\ta.test.ts > needs a GPU',
    'skipped\ta.test.ts > needs a GPU',
    'skipped\tb.test.ts > on macOS > starts',
    'pending\tc.test.ts > was cancelled'
  ]
  expect(unlistedSkips(outcomes, ['b.test.ts > on macOS'])).toEqual([
    'a.test.ts > needs a GPU',
    'c.test.ts > was cancelled'
  ])
})
