import { expect, it } from 'vitest'
import { nextMachineLines } from '../../../src/cli/machine-lines.ts'

it('the suggested join command keeps the code out of process arguments', () => {
  expect(nextMachineLines({ code: 'abc', endsAt: Date.now() })).toContain('  echo abc | nightshift join -')
})
