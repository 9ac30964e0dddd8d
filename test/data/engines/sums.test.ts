import { describe, expect, it } from 'vitest'
import { jsonPieces } from '../../../src/data/engines/sums.ts'
import { assemble, type Files } from './support.ts'

describe('sum', () => {
  it('adds up numbers by name, at any depth, and joins lists', async () => {
    const results: Files[] = [
      { 'a.json': '{"lines": 2, "by": {"x": 1, "__proto__": 1}, "seen": [1], "unit": "m"}', 'log.txt': 'no' },
      { 'a.json': '{"lines": 3, "by": {"x": 0.5, "y": 4}, "seen": [2], "unit": "m"}' }
    ]
    await expect(assemble('sum', results)).rejects.toMatchObject({ remedy: expect.stringContaining('"extension"') })
    const { 'total.json': total } = await assemble('sum', results, { extension: '.json' })
    expect(String(total).replaceAll(/\s/g, '')).toBe(
      '{"lines":5,"by":{"x":1.5,"__proto__":1,"y":4},"seen":[1,2],"unit":"m"}'
    )
  })

  it('reports the location of values that cannot be added', async () => {
    await expect(
      assemble('sum', [{ 'a.json': '{"n": {"unit": "m"}}' }, { 'a.json': '{"n": {"unit": "km"}}' }])
    ).rejects.toMatchObject({
      code: 'NS_E_ENGINE_FAILED',
      message: '"n.unit" in a.json of chunk 1 is "km", which cannot be added to "m"'
    })
  })

  it.each([
    [
      'many small values',
      `{"a": [[${'{"24":0},'.repeat(1_100_000)}0]]}`,
      'a.json of chunk 0 has more than 500000 names and values'
    ],
    ['a very long key', `{"${'a'.repeat(20_000)}" :1}`, 'a.json of chunk 0 has a name of more than 16000 bytes'],
    ['nested arrays', '['.repeat(101), 'a.json of chunk 0 has more than 100 objects or lists within each other']
  ])('refuses a result that would fill the memory, before it is parsed: %s', async (_, text, message) => {
    await expect(assemble('sum', [{ 'a.json': text }])).rejects.toMatchObject({ code: 'NS_E_ENGINE_FAILED', message })
  })

  it('ignores JSON punctuation inside strings', async () => {
    const text = JSON.stringify({ a: ['\\"[{,:'.repeat(700_000)] })
    expect(Object.keys(await assemble('sum', [{ 'a.json': text }]))).toEqual(['total.json'])
  })

  it('streams the total, as indentation can expand nested arrays a hundredfold', () => {
    const value = { a: [], b: {}, '1': [{ 'ж"': [null, true, -0.5, 'x\n'] }, [[]]], __proto__: 0, d: Infinity }
    expect(Buffer.concat([...jsonPieces(value)]).toString()).toBe(`${JSON.stringify(value, undefined, 2)}\n`)
    const deep = JSON.parse(`${'['.repeat(99)}${'1,'.repeat(10_000)}1${']'.repeat(99)}`) as unknown
    const sizes = [...jsonPieces(deep)].map(({ length }) => length)
    expect(sizes.reduce((sum, size) => sum + size, 0)).toBeGreaterThan(2_000_000)
    expect(Math.max(...sizes)).toBeLessThan(100_000)
  })

  it('allocates no dense arrays for integer keys, and sorts them', async () => {
    const deep = `${'{"1023":'.repeat(90)}0${'}'.repeat(90)}`
    const text = `{${Array.from({ length: 300 }, (_, i) => `"k${i}":${deep}`).join()}}`
    const before = process.memoryUsage().heapUsed
    await assemble('sum', [{ 'a.json': text }])
    expect(process.memoryUsage().heapUsed - before).toBeLessThan(150e6)
    const output = await assemble('sum', [{ 'a.json': '{"b": 1, "10": 1}' }, { 'a.json': '{"a": 1, "9": 1}' }])
    expect(String(output['total.json']).replaceAll(/\s/g, '')).toBe('{"9":1,"10":1,"b":1,"a":1}')
  })

  it('refuses a total that would fill the memory', async () => {
    const lists = { 'a.json': `{"a": [[${'0,'.repeat(450_000)}0]]}` }
    await expect(assemble('sum', Array(10).fill(lists))).rejects.toMatchObject({
      code: 'NS_E_ENGINE_FAILED',
      message: 'the total takes more than 268435456 bytes of memory'
    })
  })
})
