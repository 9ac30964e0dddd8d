import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { parseResultList } from '../../../src/coordinator/io/reveal-inbox.ts'
import { LIMITS } from '../../../src/model/limits.ts'

const file = (path: string) => ({ sha256: 'a'.repeat(64), size: 2 ** 31, path })

describe('parseResultList', () => {
  it('accepts unusual paths and the maximum file count', () => {
    const odd = ['"},{[\\', 'ü😀\u2028', '\u0001'.repeat(1024)].map(file)
    for (const files of [[], odd]) expect(parseResultList(JSON.stringify(files))).toEqual(files)
    expect(parseResultList(JSON.stringify(Array(LIMITS.resultFiles).fill(file('a'))))).toHaveLength(LIMITS.resultFiles)
  })

  it.each([
    ['empty objects', () => `[${'{},'.repeat(1000)}{}]`],
    ['nested arrays', () => '['.repeat(1000)],
    ['a long name behind a file', () => JSON.stringify([file('a'), { ['n'.repeat(20_000)]: 0 }])],
    ['too many files', () => JSON.stringify(Array(LIMITS.resultFiles + 1).fill(file('a')))]
  ])('rejects %s before parsing', (_, text) => {
    const parse = vi.spyOn(JSON, 'parse')
    onTestFinished(() => parse.mockRestore())
    expect(() => parseResultList(text())).toThrow('malformed')
    expect(parse.mock.calls.length).toBe(0)
  })
})
