import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { LAST_RELEASE } from '../upgrade/releases.ts'
import { DIFFERENCES } from './differences.ts'
import { manualScripts } from './scripts.ts'

it('has a line in the changelog for each permitted difference', () => {
  const [sinceRelease = ''] = readFileSync('CHANGELOG.md', 'utf8').split(`\n## ${LAST_RELEASE.version}\n`)
  expect(DIFFERENCES.map(({ changelog }) => changelog).filter(words => !sinceRelease.includes(words))).toEqual([])
})

it('permits differences only in scripts that exist', () => {
  const names = manualScripts().map(({ name }) => name)
  const changed = DIFFERENCES.flatMap(({ scripts = [] }) => scripts.map(({ name }) => name))
  expect(changed.filter(name => !names.includes(name))).toEqual([])
})
