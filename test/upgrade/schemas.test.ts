import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { storedFields } from './stored-records.ts'

// Covers the rare fields that no fixture has. make-fixture.ts rewrites the list; remove a line only with a migration.
const released = readFileSync(new URL('fixtures/stored-fields.txt', import.meta.url), 'utf8')
  .trimEnd()
  .split('\n')
const current = storedFields()
const pathOf = (line: string): string => line.slice(0, line.indexOf(' '))

it('keeps every released field and enum value', () => {
  // a field that has become optional still reads every earlier record
  const isKept = (line: string): boolean => current.includes(line) || current.includes(line.replace(' ', '? '))
  expect(released.filter(line => !isKept(line))).toEqual([])
})

it('adds no required field to a released record', () => {
  const known = new Set(released.map(pathOf))
  const added = current.map(pathOf).filter(path => !known.has(path) && known.has(path.replace(/\.[^.]+$/, '')))
  expect(added.filter(path => !path.endsWith('?'))).toEqual([])
})
