import * as fc from 'fast-check'
import { DateTime } from 'luxon'
import Papa from 'papaparse'
import { expect, it } from 'vitest'
import { save, savedForm, seeded } from './saved-forms.ts'
import { assemble, partition, sourceOf } from './support.ts'
import { runTables } from './table-program.ts'

// Tables are written by Papa Parse, Luxon and Intl, and read back by Papa Parse.

const NAMES = ['id', 'group', 'at', 'amount', 'note'] as const
const ISO = "yyyy-MM-dd'T'HH:mm:ssZZ"

const row = (maxCents: bigint) =>
  fc.record({
    group: fc.constantFrom('a', 'b', '007', '7'),
    seconds: fc.integer({ min: 1_764_000_000, max: 1_775_000_000 }),
    zone: fc.constantFrom('UTC', 'UTC+5:30', 'UTC-8'),
    cents: fc.bigInt({ min: -maxCents, max: maxCents }),
    note: fc.string({
      unit: fc.constantFrom('a', 'ü', '😀', ',', ';', '\t', '"', '\n', '\r\n', ' ', '1.10', 'NULL'),
      maxLength: 4
    })
  })
/** Its date settles the order of day and month. */
const FIRST = { group: 'a', seconds: 1_769_862_645, zone: 'UTC', cents: 5n, note: 'x' }

const table = fc
  .record({
    rows: fc.constantFrom(10n ** 7n, 10n ** 45n).chain(max => fc.array(row(max), { minLength: 9, maxLength: 30 })),
    dates: fc.constantFrom(
      ISO,
      ISO,
      'dd.MM.yyyy HH:mm:ss ZZZ',
      'M/d/yyyy h:mm:ss a ZZ',
      'EEE, d MMM yyyy HH:mm:ss ZZZ'
    ),
    locale: fc.constantFrom(undefined, undefined, 'en-US', 'de-DE', 'fr-FR', 'de-CH', 'en-IN'),
    form: savedForm,
    layouts: fc.array(
      fc.record({
        names: fc.oneof(fc.constant(NAMES.slice()), fc.shuffledSubarray([...NAMES], { minLength: NAMES.length })),
        delimiter: fc.constantFrom(',', ',', ';', '\t', '|'),
        quotes: fc.boolean(),
        isUpper: fc.boolean(),
        title: fc.constantFrom<string[]>([], [], ['Sales report'], ['Sales, March', '']),
        blanks: fc.constantFrom<string[]>([], [''], ['  '])
      }),
      { minLength: 1, maxLength: 3 }
    )
  })
  .map(({ rows, dates, locale, form, layouts }) => {
    const numbers = new Intl.NumberFormat(locale ?? 'en', {
      minimumFractionDigits: 2,
      useGrouping: locale !== undefined
    })
    const records = [FIRST, ...rows].map(({ group, seconds, zone, cents, note }, i) => {
      const at = DateTime.fromSeconds(seconds, { zone, locale: 'en-US' }).toFormat(dates)
      const amount = numbers.format(`${cents}e-2` as `${number}`)
      return { seconds, cents, fields: { id: String(2n ** 62n + BigInt(i)), group, at, amount, note } }
    })
    const each = Math.ceil(records.length / layouts.length)
    const files = layouts.map(({ names, delimiter, quotes, isUpper, title, blanks }, i) => {
      const line = (fields: string[]): string => Papa.unparse([fields], { delimiter, quotes })
      const body = records
        .slice(i * each, (i + 1) * each)
        .flatMap(({ fields }) => [line(names.map(name => fields[name])), ...blanks])
      const header = line(names.map(name => (isUpper ? name.toUpperCase() : name)))
      return [`${i}.csv${form.isCompressed ? '.gz' : ''}`, save([...title, header, ...body], form)] as const
    })
    const read = (text: unknown, newline = '\n') =>
      Papa.parse<Record<string, string>>(String(text), {
        header: true,
        delimiter: layouts[0]?.delimiter,
        newline: newline as '\n',
        skipEmptyLines: 'greedy',
        transformHeader: name => name.toLowerCase()
      }).data
    return { records, files: Object.fromEntries(files), read, ending: form.ending }
  })

const fieldsOf = (records: readonly { fields: object }[]): object[] => records.map(({ fields }) => fields)

it('rows and csv keep every value', async () => {
  await fc.assert(
    fc.property(table, fc.integer({ min: 20, max: 200 }), async ({ records, files, read, ending }, piece) => {
      const chunks = await partition('rows', sourceOf(files, piece), { count: 1 })
      expect(chunks).toHaveLength(records.length)
      const output = await assemble(
        'csv',
        chunks.map(chunk => ({ 'a.csv': chunk }))
      )
      expect(read(output['result.csv'], ending)).toEqual(fieldsOf(records))
    }),
    seeded(30)
  )
})

it('range cuts by instant, and sorted restores the table', async () => {
  await fc.assert(
    fc.property(table, fc.constantFrom('day', 'week', 'month'), async ({ records, files, read }, every) => {
      const start = ({ seconds }: { seconds: number }): number =>
        +DateTime.fromSeconds(seconds, { zone: 'UTC' }).startOf(every)
      const starts = [...new Set(records.map(start))].sort((a, b) => a - b)
      const { texts } = await runTables('range', files, { column: 'at', every })
      expect(texts.map(text => read(text))).toEqual(starts.map(at => fieldsOf(records.filter(it => start(it) === at))))
      const joined = await runTables('sorted', Object.fromEntries(texts.map((text, i) => [`${i}.csv`, text])), {
        by: 'id'
      })
      expect(read(joined.texts[0])).toEqual(fieldsOf(records))
    }),
    seeded(5)
  )
})

it('sorted orders amounts and instants exactly', async () => {
  await fc.assert(
    fc.property(
      table,
      fc.constantFrom('amount', 'at'),
      fc.constantFrom(1, -1),
      async ({ records, files, read }, column, sign) => {
        const { texts } = await runTables('sorted', files, { by: sign > 0 ? column : `${column} desc` })
        const expected = records.toSorted(
          (a, b) => sign * (column === 'at' ? a.seconds - b.seconds : Number(a.cents - b.cents))
        )
        expect(read(texts[0])).toEqual(fieldsOf(expected))
      }
    ),
    seeded(8)
  )
})

it('merge adds exactly, and takes the last and the latest value', async () => {
  const combine = { amount: 'sum', id: 'last', at: 'max', note: 'first' }
  await fc.assert(
    fc.property(table, async ({ records, files, read }) => {
      const merged = read((await runTables('merge', files, { key: 'group', combine })).texts[0])
      expect(merged).toHaveLength(new Set(records.map(({ fields }) => fields.group)).size)
      for (const { group, amount = '', id, at } of merged) {
        const own = records.filter(({ fields }) => fields.group === group)
        expect(BigInt(amount.replace(/[.,](?=\d\d$)/, ''))).toBe(own.reduce((sum, { cents }) => sum + cents, 0n))
        expect(id).toBe(own.at(-1)?.fields.id)
        expect(own.find(({ fields }) => fields.at === at)?.seconds).toBe(Math.max(...own.map(it => it.seconds)))
      }
    }),
    seeded(5)
  )
})
