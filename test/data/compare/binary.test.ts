import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { proposedRule } from '../../../src/model/proposed-rules.ts'
import { throughCommandOf } from '../../../src/model/through-commands.ts'
import { folder } from '../../support/folder.ts'
import { compare } from './compare.ts'

const values = (noise: number, change = 0): number[] =>
  Array.from({ length: 300 }, (_, i) => Math.sin(i) * (1 + (i % 3) * noise) + (i === 7 ? change : 0))
const doubles = (...given: Parameters<typeof values>) => Buffer.from(Float64Array.from(values(...given)).buffer)
const singles = (noise: number, change?: number) => Buffer.from(Float32Array.from(values(1e6 * noise, change)).buffer)
const header = (day: number, end = 'Binary:') => Buffer.from(`Title: filter\nDate: ${day} May\nPoints: 300\n${end}\n`)

async function printed(command: string, content: Buffer): Promise<Buffer> {
  return execFileSync('sh', ['-c', command.replaceAll('{}', join(await folder({ a: content }), 'a'))])
}

it.each([
  ['binary f8', doubles],
  ['binary f4', singles],
  ['binary f8 from 4', (noise, change) => Buffer.concat([Buffer.from([96, 9, 0, 0]), doubles(noise, change)])],
  ['binary f8 after Binary:', (noise, change) => Buffer.concat([header(noise ? 12 : 1), doubles(noise, change)])]
] as [string, typeof doubles][])(
  'recognizes rounding in %s, with a command that shows a change',
  async (format, of) => {
    const { largest } = await compare('a.raw', of(0), of(1e-13), 0)
    expect(largest).toMatchObject([{ severity: 'near', format }])
    const { through = '', rounding } = proposedRule(largest[0]!)?.rule ?? {}
    expect(rounding).toBe(true)
    const differences = async (other: Buffer) =>
      (
        await compare('a.raw', await printed(through, of(0)), await printed(through, other), undefined, {
          '*': { through }
        })
      ).largest
    expect(await differences(of(1e-13))).toEqual([])
    expect(await differences(of(1e-13, 0.001))).toHaveLength(1)
  }
)

it('opens no tolerance where only the date of the header differs', async () => {
  const { largest } = await compare(
    'a.raw',
    Buffer.concat([header(1), doubles(0)]),
    Buffer.concat([header(2), doubles(0)]),
    0
  )
  expect(proposedRule(largest[0]!)?.rule).toEqual({ through: throughCommandOf('binary after Binary:') })
})

it.each([
  ['other numbers', doubles(0), doubles(0.1)],
  [
    'counters',
    Buffer.from(Int32Array.of(1, 2, 3, 4, 5, 6).buffer),
    Buffer.from(Int32Array.of(2, 3, 4, 5, 6, 7).buffer)
  ],
  ['a header that ends in shell code', ...[1, 2].map(day => Buffer.concat([header(day, "'; id; '"), doubles(0)]))]
] as [string, Buffer, Buffer][])('proposes nothing for %s', async (_, a, b) => {
  const { largest } = await compare('a.raw', a, b, 0)
  expect([largest[0]?.severity, proposedRule(largest[0]!)]).toEqual(['uncertain', undefined])
})
