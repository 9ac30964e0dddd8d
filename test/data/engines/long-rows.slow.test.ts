import { expect, it } from 'vitest'
import { runTables } from './table-program.ts'

it.each([
  [5, 'x'],
  [5, 'x\n1,y']
])('sorts a row of %i MB of %j wherever it is', async (megabytes, fill) => {
  const text = ''.padEnd(megabytes * 1e6, fill)
  const long = `2,${fill === 'x' ? text : `"${text}"`}`
  for (const rows of [`${long}\n3,c\n1,a\n`, `3,c\n1,a\n${long}`, `3,c\n1,a\n${long}\n`]) {
    const { bytes } = await runTables('sorted', { 'a.csv': `n,v\n${rows}` }, { by: 'n' })
    expect.soft(bytes[0]?.equals(Buffer.from(`n,v\n1,a\n${long}\n3,c\n`)), rows.slice(0, 4)).toBe(true)
  }
})

it.each([
  [40, 'x'],
  [40, 'x\n1,y'],
  [17, 'x\n1,""y""\n']
])('refuses a last row of %i MB of %j instead of dropping it', async (megabytes, fill) => {
  const text = fill.repeat((megabytes * 1e6) / fill.length)
  const cutting = runTables('key', { 'a.csv': `n,v\n1,a\n2,${fill === 'x' ? text : `"${text}"`}\n` }, { column: 'n' })
  await expect(cutting).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
})

it('keeps quoted lines that look like rows across read buffers', async () => {
  const table = `n,v\n${`1,"${'2,y\n'.repeat(9000)}2,y"\n`.repeat(300)}`
  const { texts } = await runTables('key', { 'a.csv': table }, { column: 'n' })
  expect(texts.map(text => text === table)).toEqual([true])
})

it('takes more memory for many long rows', async () => {
  const rows = Array.from({ length: 10 }, (_, n) => `${n},${'x'.repeat(9e6)}\n`)
  const { texts } = await runTables('sorted', { 'a.csv': `n,v\n${rows.toReversed().join('')}` }, { by: 'n' })
  expect(texts[0] === `n,v\n${rows.join('')}`).toBe(true)
})
