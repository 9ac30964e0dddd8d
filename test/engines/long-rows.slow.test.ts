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

it('refuses a last row above the limit instead of dropping it', async () => {
  const cutting = runTables('key', { 'a.csv': `n,v\n1,a\n2,${'x'.repeat(40e6)}\n` }, { column: 'n' })
  await expect(cutting).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
})

it('takes more memory for many long rows', async () => {
  const rows = Array.from({ length: 10 }, (_, n) => `${n},${'x'.repeat(9e6)}\n`)
  const { texts } = await runTables('sorted', { 'a.csv': `n,v\n${rows.toReversed().join('')}` }, { by: 'n' })
  expect(texts[0] === `n,v\n${rows.join('')}`).toBe(true)
})
