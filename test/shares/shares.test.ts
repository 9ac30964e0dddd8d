import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { allExamples } from '../../src/sdk/examples/catalog.ts'
import { casesOfShare, sharesOf, STAGES } from './shares.ts'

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

it('runs each case of a divided file in exactly one of the shares that have the file', async () => {
  const file = 'test/e2e/apps/examples.full.test.ts'
  const names = (await allExamples()).map(({ name }) => name)
  const parts = sharesOf('nodes').flatMap((files, i) =>
    files.includes(file) ? [casesOfShare(file, names, i + 1)] : []
  )
  expect(parts.flat().sort()).toEqual(names.sort())
  expect(parts).not.toContainEqual([])
})
