import { expect, it } from 'vitest'
import { pathPattern } from '../../src/fs/path-pattern.ts'

it.each([
  ['*.gz', 'a.gz', true],
  ['*.gz', 'b/a.gz', false],
  ['*.gz', '.gz', false],
  ['2026-*/*.gz', '2026-01/a.b.gz', true],
  ['**/*.py', 'a.py', true],
  ['**/*.py', 'x/y/a.py', true],
  ['**/*.py', 'x/.y/a.py', false],
  ['**/.y/*', 'x/.y/a.py', true],
  ['a/**', 'a/b/c', true],
  ['a/**/b/**/c', 'a/b/x/b/y/c', true],
  ['a/**/b/**/c', 'a/b/x/b/y/d', false],
  ['a?c', 'a€c', true],
  ['a?c', 'ac', false],
  ['[a-c_]*[!0-9]', 'bx', true],
  ['[a-c_]*[!0-9]', 'b1', false],
  ['[a-c_]*[!0-9]', 'dx', false],
  ['x{a,b{1,2}}.txt', 'xb2.txt', true],
  ['x{a,b{1,2}}.txt', 'xb.txt', false],
  ['{a/b,c}/*', 'a/b/d', true],
  ['a(1)+!@.txt', 'a(1)+!@.txt', true],
  ['a\\*b', 'a*b', true],
  ['a\\*b', 'axb', false],
  ['a[b{c', 'a[b{c', true]
])('%s, %s: %s', (pattern, path, isMatch) => {
  expect(pathPattern(pattern, { hidden: false })(path)).toBe(isMatch)
})

it('avoids exponential backtracking and brace expansion', () => {
  const long = 'a'.repeat(255)
  expect(pathPattern(`${'*a'.repeat(100)}*b`, { hidden: true })(long)).toBe(false)
  expect(pathPattern(`${'**/a/'.repeat(100)}b`, { hidden: true })('a/'.repeat(500) + long)).toBe(false)
  expect(() => pathPattern('{a,b}'.repeat(100), { hidden: true })).toThrow('more than 100 names')
})

it('rejects patterns that would block the event loop', () => {
  const long = `*${'a'.repeat(100)}{${Array.from({ length: 50 }, (_, i) => String.fromCodePoint(0x100 + i)).join()}}`
  const isMatch = pathPattern(Array<string>(20).fill(long), { hidden: true })
  expect(() => isMatch('a'.repeat(255))).toThrow('takes too long')
  const withSets = pathPattern(Array<string>(100).fill(`*[${'b'.repeat(240)}a]!`), { hidden: true })
  expect(() => withSets('a'.repeat(255))).toThrow('takes too long')
  expect(() => pathPattern(`*${'a'.repeat(1024)}`, { hidden: true })).toThrow('1025 characters')
})

it('rejects brace expansions that would exhaust memory', () => {
  const patterns = Array<string>(100).fill(`${'{0,1,2,3,4,5,6,7,8,9}'.repeat(2)}${'a'.repeat(210)}`)
  expect(() => pathPattern(patterns, { hidden: true })).toThrow('takes too long')
})

it('matches many ordinary paths within its budget', () => {
  const isMatch = pathPattern(
    Array.from({ length: 20 }, (_, i) => `**/*.{a${i},b${i}}`),
    { hidden: true }
  )
  const paths = Array.from({ length: 2000 }, (_, i) => `packages/some/source/folder/of/many/file-${i}.b19`)
  expect(paths.filter(isMatch)).toHaveLength(2000)
})
