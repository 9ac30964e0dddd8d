import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { folder } from '../support/folder.ts'
import { allFiles, ciFiles, filesOf, remainingFiles, STAGES, tierOf } from './tiers.ts'

it('lists for CI only files that exist', () => {
  expect(ciFiles()).not.toEqual([])
  expect(STAGES.flatMap(filesOf)).toEqual(expect.arrayContaining(ciFiles()))
})

it('has no test that waits for a tier in which its file does not run', () => {
  const dependsOnTier = (file: string) =>
    /import .*\bFULL\b|env\W+NIGHTSHIFT_TEST_(SLOW|FULL)/.test(readFileSync(file, 'utf8'))
  const beforeFullTier = [...allFiles().filter(file => tierOf(file) === 'quick'), ...ciFiles()]
  expect(beforeFullTier.filter(file => !file.startsWith('test/tiers/') && dependsOnTier(file))).toEqual([])
})

it('continues each stage with the files that have not passed in it', async () => {
  const [first, ...rest] = filesOf('podman')
  const progress = join(await folder({ passed: `podman ${first}\n` }), 'passed')
  expect(remainingFiles('podman', progress)).toEqual(rest)
  expect(remainingFiles('docker', progress)).toContain(first)
})
