import { Readable } from 'node:stream'
import { expect, it } from 'vitest'
import { zipArchive } from '../../../../src/data/engines/archives.ts'
import { bytesOf } from '../../../support/bytes.ts'
import { sourceOf, texts, warnings, refusedThenLossy } from '../support.ts'
import { fixture } from './oracles.ts'

const csvOf = async (bytes: Buffer, params = {}): Promise<string> =>
  (await texts('rows', sourceOf({ 'a.xlsx': bytes }, 4096), { header: false, ...params })).join('')

/** A workbook as small writers make it: with namespace prefixes, an absolute target and no cell references. */
async function workbook(rows: string, properties = ''): Promise<Buffer> {
  const formats = [0, 21, 46, 14].map(id => `<xf numFmtId="${id}"/>`).join('')
  const parts = {
    'xl/workbook.xml': `<x:workbook>${properties}<x:sheets><x:sheet name="a>b" rel:id="s"/></x:sheets></x:workbook>`,
    'xl/_rels/workbook.xml.rels': '<R><Relationship Id="s" Type="urn:x/worksheet" Target="/xl/Data.xml"/></R>',
    'xl/styles.xml': `<s><cellStyleXfs><xf numFmtId="14"/></cellStyleXfs><cellXfs>${formats}</cellXfs></s>`,
    'xl/sharedStrings.xml': '<sst><si/><si><r><t>東</t></r> <r><t>京</t></r><rPh><t>トウ</t></rPh></si></sst>',
    'xl/data.xml': `<?xml version="1.0"?>\n<worksheet><sheetData>${rows}</sheetData></worksheet>`
  }
  const entries = Object.entries(parts).map(([path, xml]) => ({ path, open: () => Readable.from([Buffer.from(xml)]) }))
  return await bytesOf(zipArchive(entries, { compress: true, signal: new AbortController().signal }))
}

it.each([
  ['date1904.xlsx', /2026-01-31/],
  ['mmddyy.xlsx', /2026-01-31/],
  ['hours.xlsx', /^(?=[^]*,07:30:00)(?=[^]*,25:00:00)(?=[^]*,37:30:00)/],
  ['chart.xlsx', /^\w+,\w+\n/]
])('reads %s', async (name, expected) => {
  expect(await csvOf(fixture(name))).toMatch(expected)
  expect(warnings).toEqual([])
})

it.each([
  ['<c t="inlineStr"><is><t><![CDATA[a<b &amp;]]> c</t></is></c>', 'a<b &amp; c'],
  ['<c t="inlineStr"><is><t>&#128512;&#x41;_x0042__x005F_x0043_</t></is></c>', '😀AB_x0043_'],
  ['<c t="s"><v>1</v></c>', '東京'],
  ['<c t="d"><v>10:10:10</v></c>', '10:10:10'],
  ['<c t="d"><v>2026-01-31T12:30:00.000Z</v></c>', '2026-01-31 12:30:00'],
  ['<c t="d"><v>PT25H</v></c>', '25:00:00'],
  ['<c s="2"><v>-0.0625</v></c>', '-01:30:00'],
  ['<c s="3"><v>1</v></c>', '1900-01-01'],
  ['<c s="3"><v>20260131</v></c>', '20260131'],
  ['<c><v>2.2000000000000002</v></c><c/><c><v>12345678901234567890</v></c>', '2.2,,12345678901234567890']
])('reads the cells %s', async (cells, expected) => {
  expect(await csvOf(await workbook(`<row>${cells}</row>`))).toBe(`${expected}\n`)
})

it('reads a time of day in the 1904 system', async () => {
  const cells = '<row><c s="1"><v>0.4375</v></c><c s="3"><v>0</v></c></row>'
  expect(await csvOf(await workbook(cells, '<x:workbookPr date1904="true"/>'))).toBe('10:30:00,1904-01-01\n')
})

it('names the first cell without a value', async () => {
  const cells = '<row><c t="str"><f>""</f><v/></c><c><f>1+1</f></c><c t="e"><v>#N/A</v></c><c><v>1</v></c></row>'
  expect(await refusedThenLossy(async params => await csvOf(await workbook(cells), params))).toBe(',,,1\n')
  expect(warnings).toEqual([expect.stringContaining('B1')])
})

it('reads a distant row, and refuses a distant corner by its name', async () => {
  const rows = '<row><c><v>1</v></c></row><row r="1048576"><c><v>2</v></c></row>'
  expect((await csvOf(await workbook(rows))) === `1${'\n'.repeat(1_048_575)}2\n`).toBe(true)
  await expect(csvOf(fixture('corner.xlsx'))).rejects.toMatchObject({
    code: 'NS_E_INPUT_UNREADABLE',
    message: expect.stringContaining('XFD1048576')
  })
})

it.each(['<row><c t="s"><v>9</v></c></row>', '<row r="9999999"><c><v>1</v></c></row>', '<row><c>'])(
  'refuses the damaged sheet %s',
  async rows => {
    await expect(csvOf(await workbook(rows))).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
  }
)

it('reads one of several filled sheets, or a hidden one, only by name', async () => {
  async function withSheets(states: readonly string[]): Promise<Buffer> {
    const sheets = states.map((state, i) => `<sheet name="s${i}" state="${state}" r:id="${i}"/>`).join('')
    const links = states.map((_, i) => `<Relationship Id="${i}" Type="urn:x/worksheet" Target="${i}.xml"/>`).join('')
    const parts = [
      ['xl/workbook.xml', `<workbook><sheets>${sheets}</sheets></workbook>`],
      ['xl/_rels/workbook.xml.rels', `<R>${links}</R>`],
      ...states.map((_, i) => [
        `xl/${i}.xml`,
        `<worksheet><sheetData><row><c><v>${i}</v></c></row></sheetData></worksheet>`
      ])
    ]
    const entries = parts.map(([path = '', xml = '']) => ({ path, open: () => Readable.from([Buffer.from(xml)]) }))
    return await bytesOf(zipArchive(entries, { compress: true, signal: new AbortController().signal }))
  }
  const two = await withSheets(['visible', 'visible'])
  await expect(csvOf(two)).rejects.toMatchObject({ remedy: expect.stringContaining('"sheet"') })
  expect(await csvOf(two, { sheet: 2 })).toBe('1\n')
  const three = await withSheets(['hidden', 'veryHidden', 'visible'])
  expect(await refusedThenLossy(async params => await csvOf(three, params), 'sheet')).toBe('2\n')
  const hidden = await withSheets(['hidden'])
  await expect(csvOf(hidden)).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
  expect(await texts('rows', sourceOf({ 'a.xlsx': hidden }, 4096), { header: false, sheet: 's0' })).toEqual(['0\n'])
})
