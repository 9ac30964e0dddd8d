import { gzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { ruleFinder } from '../../../src/data/compare/rules.ts'
import { compare } from './compare.ts'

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
    ["Fortran's double precision", 'a.txt', ' 0.5571234D+00\n', ' 0.5571236D+00\n', undefined],
    ["a change in Fortran's exponent", 'a.txt', ' 0.557D+00\n', ' 0.557D+01\n', 'different'],
    ["Fortran's exponent in JSON", 'a.json', '[0.557e+00]', '[0.557D+00]', 'different'],
    ['an exponent without a letter', 'a.txt', ' 0.5571234-120\n', ' 0.5571236-120\n', undefined],
    ['a change in such an exponent', 'a.txt', ' 0.557+120\n', ' 0.557+121\n', 'different'],
    ['touching columns', 'a.txt', '3.50001E+00-1.40001E+00\n', '3.50003E+00-1.40003E+00\n', undefined],
    ['a change in touching columns', 'a.txt', '-12.345-67.890\n', '-12.345-67.990\n', 'different'],
    ['a range', 'a.txt', 'pH 1.5-2.5\n', 'pH 1.5-2.6\n', 'different'],
    ['complex numbers', 'a.txt', '(1.5000001+2.5000001e-06j)\n', '(1.5000003+2.5000002e-06j)\n', undefined],
    ["R's complex numbers", 'a.csv', 'z\n1.5000001+2.5000001i\n', 'z\n1.5000003+2.5000003i\n', undefined],
    ['a changed imaginary part', 'a.txt', '(1.500+2.500j)\n', '(1.500-2.500j)\n', 'different'],
    ['a bar in a header', 'a.csv', 'coef,P>|t|\n50000.0001,0.0031\n', 'coef,P>|t|\n50000.0003,0.0031\n', undefined],
    ['a change below it', 'a.csv', 'a,b,P>|t|\n5e+4,5e+4,0.0031\n', 'a,b,P>|t|\n5e+4,5e+4,0.9031\n', 'different'],
    ['semicolons below a title', 'a.csv', 'A, b\nx;y\nu;1.000001\n', 'A, b\nx;y\nu;1.000003\n', undefined],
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
      largest: [
        { place: 'line 100002, number 2', numberLine: 100_002, expected: '3.000', actual: '4.500', tolerance: 0.5 }
      ]
    })
  })
})

describe('a hostile result', () => {
  const nested = (text: string, depth: number): Buffer =>
    depth === 0 ? Buffer.from(text) : gzipSync(nested(text, depth - 1))
  const npy = (header: string, tail: string): Buffer =>
    Buffer.from(`\x93NUMPY\x01\x00${String.fromCharCode(header.length)}\x00${header}${tail}`, 'latin1')
  const HUGE = "{'descr': '<f8', 'fortran_order': False, 'shape': (99999999999999, 99999999999), }"
  const bomb = (): Buffer => Buffer.concat(Array<Buffer>(1000).fill(gzipSync(Buffer.alloc(10_000_000))))

  it.each<[string, string, () => readonly [string | Buffer, string | Buffer]]>([
    ['deeply nested JSON', 'different', () => [`${'{"a":['.repeat(200_000)}1`, `${'{"a":['.repeat(200_000)}2`]],
    ['deeply nested archives', 'uncertain', () => [nested('1.00001', 50), nested('1.00002', 50)]],
    ['a decompression bomb of 10 GB', 'different', () => [gzipSync('1.5'), bomb()]],
    ['a number of a million digits', 'different', () => [`0.${'1'.repeat(1e6)}`, `0.${'1'.repeat(1e6)}2`]],
    ['an array with an absurd shape', 'uncertain', () => [npy(HUGE, '12345678'), npy(HUGE, '12345679')]],
    [
      'zeros and data after a gzip stream',
      'different',
      () => [gzipSync('a'), Buffer.concat([gzipSync('a'), Buffer.from('\0\0b')])]
    ],
    ['a zip without a directory', 'uncertain', () => ['PK\x03\x04\0a', 'PK\x03\x04\0b']]
  ])('is not accepted: %s', async (_, severity, make) => {
    expect((await compare('result', ...make())).largest).toMatchObject([{ severity }])
  })

  it('cannot colour a terminal', async () => {
    const { largest } = await compare('\x1b[31ma.txt', 'a', 'b')
    expect(largest).toMatchObject([{ file: '\\x1b[31ma.txt' }])
  })

  it('is told from a baseline that cannot be read', async () => {
    const header = "{'descr': '<f8', 'fortran_order': False, 'shape': (1,), }"
    const [one, other] = [npy(header, '12345678'), npy(header, '02345678')]
    const [two, twoOthers] = [Buffer.concat([one, one]), Buffer.concat([one, other])]
    const found = async (a: string | Buffer, b: string | Buffer) => (await compare('a.npy', a, b)).largest
    expect(await found(one, other)).toEqual([])
    expect(await found(two, twoOthers)).toMatchObject([{ severity: 'uncertain', unreadable: 'both' }])
    expect(await found(two, other)).toMatchObject([{ severity: 'uncertain', unreadable: 'expected' }])
    expect(await found(other, two)).toMatchObject([{ severity: 'different', unreadable: 'actual' }])
    expect(await found('\0?', one)).toMatchObject([{ severity: 'uncertain', unreadable: 'expected' }])
    expect(await found(one, '\0?')).toMatchObject([{ severity: 'different', unreadable: 'actual' }])
  })
})

it('lets longer globs override shorter ones, and the job override both', () => {
  const rules = { 'out/*.csv': { tolerance: 0.1 }, '*': { tolerance: 0.01, psnr: 50 }, '*.log': { ignore: true } }
  expect(ruleFinder({ rules })('out/a.csv')).toEqual({ tolerance: 0.1, psnr: 50 })
  expect(ruleFinder({ rules })('deep/out/a.log')).toEqual({ tolerance: 0.01, psnr: 50, ignore: true })
  expect(ruleFinder({ rules, tolerance: 0.01 })('out/a.csv')).toEqual({ tolerance: 0.01, psnr: 40 })
})
