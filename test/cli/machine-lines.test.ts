import { expect, it } from 'vitest'
import { nextMachineLines } from '../../src/cli/machine-lines.ts'

it('the line to paste has the join code among the words of no program, where other users would see it', () => {
  expect(nextMachineLines({ code: 'abc', endsAt: Date.now() })).toContain('  echo abc | nightshift join -')
})
