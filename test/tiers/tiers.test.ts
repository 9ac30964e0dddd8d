import { join } from 'node:path'
import { expect, it } from 'vitest'
import { folder } from '../support/folder.ts'
import { ciFiles, filesOf, remainingFiles, STAGES } from './tiers.ts'

it('lists for CI only files that exist', () => {
  expect(ciFiles()).not.toEqual([])
  expect(STAGES.flatMap(filesOf)).toEqual(expect.arrayContaining(ciFiles()))
})

it('continues each stage with the files that have not passed in it', async () => {
  const [first, ...rest] = filesOf('podman')
  const progress = join(await folder({ passed: `podman ${first}\n` }), 'passed')
  expect(remainingFiles('podman', progress)).toEqual(rest)
  expect(remainingFiles('docker', progress)).toContain(first)
})
