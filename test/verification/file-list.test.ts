import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { fileListProblem } from '../../src/model/files.ts'

const BOUNDS = { outputFiles: 3, outputBytes: 100 }
const file = (path: string, size = 1) => ({ path, size, sha256: 'a'.repeat(64) })

describe('a list of result files', () => {
  it('may name a few files of ordinary paths', () => {
    expect(fileListProblem([], BOUNDS)).toBeUndefined()
    expect(fileListProblem([file('a', 50), file('b/a', 50), file('b.txt', 0)], BOUNDS)).toBeUndefined()
    expect(fileListProblem([file('a/b/c/d'), file('a/e'), file('a/b/c/e')], BOUNDS)).toBeUndefined()
  })

  it.each([
    ['too many files', [file('a'), file('b'), file('c'), file('d')], '4 files, 3 are allowed'],
    ['too many bytes', [file('a', 60), file('b', 60)], '120 bytes, 100 are allowed'],
    ['too many directories', [file('a/b/c'), file('a-b/c'), file('a/bc/d')], '4 directories, 3 are allowed'],
    ['too many directories by spelling', [file('\u00e9/a/b'), file('e\u0301/a/c')], '4 directories'],
    ['a duplicate path', [file('a'), file('a')], 'twice'],
    ['a duplicate path in two spellings', [file('\u00e9'), file('e\u0301')], 'twice'],
    ['a file that is also a directory', [file('a/b'), file('a')], 'both as a file and as a directory'],
    [
      'a file and directory conflict between non-adjacent entries',
      [file('a'), file('a-b'), file('a/b')],
      'both as a file'
    ],
    ['a name that is too long only as it is spelt', [file('e\u0301'.repeat(100))], 'longer than 255 bytes'],
    ['an empty path', [file('')], 'is empty']
  ])('may not have %s', (_, files, text) => {
    expect(fileListProblem(files, BOUNDS)).toContain(text)
  })

  it('is limited in total path length', () => {
    const files = Array.from({ length: 10_000 }, (_, i) => file(`${'a/'.repeat(500)}${i}`, 0))
    expect(fileListProblem(files, { outputFiles: 100_000, outputBytes: 100 })).toContain('characters in its paths')
  })

  it('may have thousands of deeply nested paths', () => {
    const files = Array.from({ length: 8000 }, (_, i) => file(`${i}${'/a'.repeat(500)}`, 0))
    expect(fileListProblem(files, { outputFiles: Infinity, outputBytes: 0 })).toBeUndefined()
  })

  it('never contains a ".." segment', async () => {
    await fc.assert(
      fc.property(fc.array(fc.constantFrom('a', 'b', '.'), { maxLength: 4 }), fc.nat(4), (parts, at) => {
        const path = [...parts.slice(0, at), '..', ...parts.slice(at)].join('/')
        expect(fileListProblem([file(path)], BOUNDS)).toContain('unsafe path')
      })
    )
  })
})
