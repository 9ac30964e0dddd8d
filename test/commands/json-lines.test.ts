import { PassThrough, Readable } from 'node:stream'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { readJsonLines } from '../../src/api/json-lines.ts'

it('reads the same values however the body is split', async () => {
  const texts = fc.array(fc.string({ unit: 'grapheme' }))
  const property = fc.property(texts, fc.integer({ min: 1, max: 30 }), async (sent, step) => {
    const bytes = Buffer.from(sent.map(text => JSON.stringify(text)).join('\n'))
    const pieces = []
    for (let at = 0; at < bytes.length; at += step) pieces.push(bytes.subarray(at, at + step))
    const received: unknown[] = []
    await readJsonLines(Readable.from(pieces), 1000, value => received.push(value))
    expect(received).toEqual(sent)
  })
  await fc.assert(property)
})

it.each([
  ['{\n', 'NS_E_USAGE'],
  ['12345678901', 'NS_E_TOO_LARGE']
])('refuses %j before the body ends, and takes no later line', async (line, code) => {
  const body = new PassThrough()
  const received: unknown[] = []
  const reading = readJsonLines(body, 10, value => received.push(value))
  body.write(`1\n${line}`)
  body.write('\n2\n')
  await expect(reading).rejects.toMatchObject({ code })
  expect(received).toEqual([1])
})
