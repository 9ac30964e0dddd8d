import { gzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { compareFiles } from '../../../src/data/compare/compare-files.ts'
import { ruleFinder } from '../../../src/data/compare/rules.ts'
import { folder } from '../../support/folder.ts'

async function compare(name: string, a: string | Uint8Array, b: string | Uint8Array, tolerance?: number) {
  return await compareFiles([await folder({ [name]: a }), await folder({ [name]: b })], [name], {
    rules: {},
    tolerance
  })
}

describe('numbers in text', () => {
  it.each([
    ['one unit of the last digit', 'a.txt', '0.12\n', '0.13\n', undefined],
    ['two units', 'a.txt', '0.12\n', '0.14\n', 'near'],
    ['five units', 'a.txt', '0.12\n', '0.17\n', 'different'],
    ['omitted zeros', 'a.json', '[0.5, 0.1234]', '[0.4999, 0.1234]', undefined],
    ['a unit of an omitted zero', 'a.json', '[0.5, 0.1234]', '[0.6, 0.1234]', 'different'],
    ['fewer digits', 'a.txt', '0.1234', '0.1', 'different'],
    ['significant digits', 'a.txt', '123.4\n0.001234\n', '123.5\n0.001235\n', undefined],
    ['a float that prints as an integer', 'a.json', '[1, 0.5]', '[0.99999994, 0.5]', undefined],
    ['an integer that is made a float', 'a.json', '[1000000, 7]', '[1000001.0, 7]', 'different'],
    ['integers beyond 53 bits', 'a.csv', '9007199254740993', '9007199254740992', 'different'],
    ['a sign in an aligned table', 'a.txt', 'x  0.000\n', 'x -0.000\n', undefined],
    ['a JSON string', 'a.json', '{"a\\"": "1.5"}', '{"a\\"": "1.6"}', 'different'],
    ['a spelling that JSON forbids', 'a.json', '[0.5]', '[.5]', 'different'],
    ['prose in a cell', 'a.csv', '"a, b 4.5",1\n', '"a, b 4.6",1\n', 'different'],
    ['rounding after a decimal comma', 'a.csv', 'x;0,1234567', 'x;0,1234561', 'uncertain'],
    ['a change after a decimal comma', 'a.csv', 'x;0,1234567', 'x;0,1934567', 'different'],
    ['an integer after a delimiter', 'a.csv', '0,1234567', '0,1234561', 'different'],
    ['rounding in a string', 'a.json', '["0.1234567"]', '["0.123456"]', 'uncertain'],
    ['rounding before a unit', 'a.txt', '0.1234567kg', '0.1234561kg', 'uncertain'],
    ['an address', 'a.txt', '10.0.0.1', '10.1.0.1', 'different'],
    ['a hash', 'a.txt', '1234567e10', '1234568e10', 'different'],
    ['a number that ends a sentence', 'a.txt', 'It is 1.2345678.', 'It is 1.2345671.', undefined],
    ['line ends', 'a.txt', '1.5\n', '1.5\r\n', 'different'],
    ['an empty file', 'a.txt', '1.5', '', 'different'],
    ['an unknown format', 'a.bin', '\x001.5', '\x001.6', 'uncertain']
  ])('%s', async (_, name, a, b, severity) => {
    expect((await compare(name, a, b)).largest[0]?.severity).toBe(severity)
    expect((await compare(name, b, a)).largest[0]?.severity).toBe(severity)
    expect((await compare(name, a, b, 0)).largest).toHaveLength(1)
  })

  it('reports the first and the largest difference, across blocks', async () => {
    const rest = '1,2.0000001\n'.repeat(100_000)
    const other = rest.replaceAll('2.0000001', '2.00000005')
    expect(await compare('a.csv', `0,1.000\n${rest}5,3.000\n`, `0,1.100\n${other}5,4.500\n`)).toMatchObject({
      first: { file: 'a.csv', place: 'line 1, number 2', expected: '1.000', actual: '1.100' },
      largest: [{ place: 'line 100002, number 2', expected: '3.000', actual: '4.500', tolerance: 0.5 }]
    })
  })

  it("tells a quantized model's noise from one forged value", async () => {
    const vector = (error: (i: number) => number): string =>
      JSON.stringify(Array.from({ length: 384 }, (_, i) => Math.sin(i + 1) + error(i)))
    const severityOf = async (error: (i: number) => number) =>
      (
        await compare(
          'a.json',
          vector(() => 0),
          vector(error)
        )
      ).largest[0]?.severity
    expect(await severityOf(i => 0.3 * Math.cos(i * i))).toBe('uncertain')
    expect(await severityOf(i => (i === 7 ? 0.3 : 0))).toBe('different')
  })
})

describe('a hostile result', () => {
  const nested = (text: string, depth: number): Buffer =>
    depth === 0 ? Buffer.from(text) : gzipSync(nested(text, depth - 1))
  const npy = (header: string, tail: string): Buffer =>
    Buffer.from(`\x93NUMPY\x01\x00${String.fromCharCode(header.length)}\x00${header}${tail}`, 'latin1')
  const HUGE = "{'descr': '<f8', 'fortran_order': False, 'shape': (99999999999999, 99999999999), }"
  const bomb = (): Buffer => Buffer.concat(Array<Buffer>(1000).fill(gzipSync(Buffer.alloc(10_000_000))))

  it.each<[string, () => readonly [string | Buffer, string | Buffer]]>([
    ['deeply nested JSON', () => [`${'{"a":['.repeat(200_000)}1`, `${'{"a":['.repeat(200_000)}2`]],
    ['deeply nested archives', () => [nested('1.00001', 50), nested('1.00002', 50)]],
    ['a decompression bomb of 10 GB', () => [gzipSync('1.5'), bomb()]],
    ['a number of a million digits', () => [`0.${'1'.repeat(1e6)}`, `0.${'1'.repeat(1e6)}2`]],
    ['an array with an absurd shape', () => [npy(HUGE, '12345678'), npy(HUGE, '12345679')]],
    ['zeros and data after a gzip stream', () => [gzipSync('a'), Buffer.concat([gzipSync('a'), Buffer.from('\0\0b')])]],
    ['a zip without a directory', () => ['PK\x03\x04\0a', 'PK\x03\x04\0b']]
  ])('is simply different: %s', async (_, make) => {
    expect((await compare('result', ...make())).largest).toMatchObject([{ severity: 'different' }])
  })
})

it('lets longer globs override shorter ones, and the job override both', () => {
  const rules = { 'out/*.csv': { tolerance: 0.1 }, '*': { tolerance: 0.01, psnr: 50 }, '*.log': { ignore: true } }
  expect(ruleFinder({ rules })('out/a.csv')).toEqual({ tolerance: 0.1, psnr: 50 })
  expect(ruleFinder({ rules })('deep/out/a.log')).toEqual({ tolerance: 0.01, psnr: 50, ignore: true })
  expect(ruleFinder({ rules, tolerance: 0.01 })('out/a.csv')).toEqual({ tolerance: 0.01, psnr: 40 })
})
