import { join } from 'node:path'
import { expect, it } from 'vitest'
import { folder } from '../support/folder.ts'
import { ciFiles, filesOf, isCoveredByCi, remainingFiles, STAGES } from './tiers.ts'

it('lists for CI only files that exist', () => {
  expect(ciFiles()).not.toEqual([])
  expect(STAGES.flatMap(filesOf)).toEqual(expect.arrayContaining(ciFiles()))
})

it('repeats a file of CI in the full tier only if it does more there', () => {
  expect(isCoveredByCi('test/e2e/crash.slow.test.ts')).toBe(true)
  expect(isCoveredByCi('test/e2e/map/power-cut.slow.test.ts')).toBe(false)
  expect(isCoveredByCi('test/e2e/crash.full.test.ts')).toBe(false)
})

it('continues each stage with the files that have not passed in it', async () => {
  const [first, ...rest] = filesOf('podman')
  const progress = join(await folder({ passed: `podman ${first}\n` }), 'passed')
  expect(remainingFiles('podman', progress)).toEqual(rest)
  expect(remainingFiles('docker', progress)).toContain(first)
})
