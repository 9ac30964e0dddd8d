import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { sharesOf, STAGES } from './shares.ts'

it('puts every slow, full and container file into a share', () => {
  const patterns = ['-name', '*.slow.test.ts', '-o', '-name', '*.full.test.ts', '-o', '-path', '*/containers/*.test.ts']
  const files = execFileSync(
    'find',
    ['test', '-path', 'test/runtime/containers', '-prune', '-o', '(', ...patterns, ')', '-print'],
    { encoding: 'utf8' }
  )
  const shared = new Set(STAGES.flatMap(stage => sharesOf(stage).flat()))
  expect(files.split('\n').filter(file => file !== '' && !shared.has(file))).toEqual([])
})
