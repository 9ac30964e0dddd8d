import { expect, it } from 'vitest'
import { compare } from '../../../src/data/blocks/result-checker.ts'
import { appFailure, withoutRun } from '../../../src/runtime/failures.ts'
import type { TaskOutcome } from '../../../src/model/task.ts'

const NO = withoutRun(appFailure('EXIT_NONZERO', 'exited with code 10', 10))
const YES: TaskOutcome = { ok: true, usage: NO.usage, logs: NO.logs }
const named = (names: string) => Array.from(names, path => ({ path, size: 0, content: new Uint8Array() }))

it.each([
  ['ab', 'ba', YES, 'yes'],
  ['a', 'ab', YES, 'failed'],
  ['ab', 'a', YES, 'failed'],
  ['ab', 'ac', YES, 'failed'],
  ['a', 'ab', NO, 'no']
])('results match only if their file names do: %s and %s', async (first, second, outcome, verdict) => {
  expect(await compare(async () => outcome, named(first), named(second))).toMatchObject({ verdict })
})
