import * as fc from 'fast-check'
import { DateTime } from 'luxon'
import { describe, expect, it } from 'vitest'
import { save, savedForm, seeded } from './saved-forms.ts'
import { assemble, sourceOf, texts, warnings, refusedThenLossy } from './support.ts'

/** Luxon formats of lines; MSG stands for the message. */
const FAMILIES = {
  iso: "yyyy-MM-dd'T'HH:mm:ss.SSSZZ 'MSG'",
  log4j: "'INFO  [main]' yyyy-MM-dd HH:mm:ss,SSS 'MSG'",
  logfmt: `'level=info time="'yyyy-MM-dd'T'HH:mm:ssZZ'" MSG'`,
  syslog: "MMM d HH:mm:ss 'box app: MSG'",
  rfc5424: "'<34>1' yyyy-MM-dd'T'HH:mm:ssZZ 'box MSG'",
  access: "'10.0.0.1 - - ['dd/MMM/yyyy:HH:mm:ss ZZZ'] MSG'",
  apacheError: "[EEE MMM dd HH:mm:ss.SSS'456' yyyy] '[core:notice] MSG'",
  nginxError: "yyyy/MM/dd HH:mm:ss '[error] MSG'",
  redis: "'1:M' dd MMM yyyy HH:mm:ss.SSS '* MSG'",
  java: "MMM dd, yyyy h:mm:ss a 'MSG'",
  windows: "M/d/yyyy h:mm:ss a 'MSG'",
  german: "dd.MM.yyyy HH:mm:ss 'MSG'",
  twelveHours: "yyyy-MM-dd hh:mm:ss a 'MSG'",
  spark: "yy/MM/dd HH:mm:ss 'INFO MSG'",
  android: "MM-dd HH:mm:ss.SSS '1702 2395 D MSG'",
  proxy: "[MM.dd HH:mm:ss] 'MSG'",
  glog: "'I'MMdd HH:mm:ss.SSS'000 1 MSG'",
  hdfs: "yyMMdd HHmmss '148 INFO MSG'",
  compact: "yyyyMMddHHmmss 'MSG'",
  unpadded: "yyyyMMdd-H:m:s:S'|Step|MSG'",
  fileName: "'api.log.2017-05-16_13:53:08' yyyy-MM-dd HH:mm:ss.SSS 'MSG'",
  csv: "'7,web 1,'yyyy-MM-dd HH:mm:ss',MSG'",
  epoch: "x 'MSG'",
  epochField: "'134681 node-246 unix.hw' X '1 MSG'",
  twoSpellings: "'-' X yyyy.MM.dd 'rack-4' yyyy-MM-dd-HH.mm.ss.SSS'000 MSG'",
  relayed: "'-' X yyyy.MM.dd 'web3' MMM d HH:mm:ss 'MSG'",
  trailingComma: "yyyy-MM-dd HH:mm:ss', Info   MSG'",
  audit: "'type=SYSCALL msg=audit('X.SSS':42): MSG'",
  json: `'{"msg":"MSG","expires":"2027-06-01T12:00:00Z","ts":'X'}'`,
  mongo: `'{"t":{"$date":"'yyyy-MM-dd'T'HH:mm:ssZZ'"},"msg":"MSG"}'`
}
/** 30 December, so that logs cross a year boundary. */
const START = Date.UTC(2025, 11, 30, 20) / 1000

const entry = fc.record({
  seconds: fc.integer({ min: 1, max: 4000 }).map(step => START + 67 * step),
  zone: fc.constantFrom('UTC', 'UTC+2', 'UTC-9:30'),
  host: fc.constantFrom(0, 1),
  message: fc.constantFrom('grüße', 'expires 2027-06-01 12:00:00', 'order 1999999999'),
  trace: fc.constantFrom<string[]>([], [], ['\tat job of 2020-01-01 00:00:00'], [''])
})
const entries = fc.uniqueArray(entry, { selector: ({ seconds }) => seconds, minLength: 6, maxLength: 20 })

async function merged(logs: readonly (string | Buffer)[], params = {}): Promise<string> {
  return String(
    (
      await assemble(
        'logs',
        logs.map(log => ({ log })),
        params
      )
    )['result']
  )
}

const linesOf = (text: string): string[] => text.split(/\r?\n/).filter(line => line !== '')

it.each(Object.entries(FAMILIES))('cuts and merges %s logs by the time of each line', async (family, format) => {
  // its year could as well be the day
  const params = family === 'spark' ? { format: '%y/%m/%d %H:%M:%S' } : {}
  await fc.assert(
    fc.property(entries, savedForm, async (found, form) => {
      const starts = [0, 1].map(host => ({ seconds: START + host, zone: 'UTC', host, message: 'up', trace: [] }))
      const all = [...starts, ...found].sort((a, b) => a.seconds - b.seconds)
      const write = (some: typeof all): string[] =>
        some.flatMap(({ seconds, zone, message, trace }) => {
          const time = DateTime.fromSeconds(seconds, { zone: format.includes('ZZ') ? zone : 'UTC', locale: 'en-US' })
          return [time.toFormat(format).replace('MSG', message), ...trace]
        })
      const expected = (some: typeof all): string[] => write(some).filter(line => line !== '')
      const hourOf = ({ seconds }: { seconds: number }): number => Math.floor(seconds / 3600)
      const chunks = await texts('time', sourceOf({ log: save(write(all), form) }, 500), params)
      expect(chunks.map(linesOf)).toEqual(
        [...new Set(all.map(hourOf))].map(hour => expected(all.filter(it => hourOf(it) === hour)))
      )
      const hosts = [1, 0].map(host => save(write(all.filter(it => it.host === host)), form))
      expect(linesOf(await merged(hosts, params))).toEqual(expected(all))
    }),
    seeded(3)
  )
})

describe('logs', () => {
  it.each<[string, string, object?]>([
    ['Dec 31 23:59:00 box', 'Jan  1 00:01:00 box'],
    ['2026-01-05 10:00:00.000 +02 a', '2026-01-05 09:00:00.000 UTC b'],
    ['2026-10-25 02:30:00 CEST a', '2026-10-25 02:10:00 CET b'],
    ['2026-01-05T10:00:00.000000001Z', '{"ts":1767607200000000002}'],
    ['- 1772532000 web Mar 3 02:00:00 a', '- 1772532005 db Mar 3 02:00:05 b\n- 1772532005 db Mar 3 02:00:05 c'],
    ['2026-03-03T09:00:00Z a', 'Mar  3 10:00:00 box'],
    ['Mar  3 10:00:00 box', '2026-03-03T09:30:00Z a', { timezone: 'Europe/Berlin' }],
    ['Jan  1 00:01:00 box', 'Dec 31 23:59:00 box', { year: 2026 }],
    ['02/01/2026 10:00:00', '01/02/2026 09:00:00', { format: '%d/%m/%Y' }],
    ['x 2026.031 9h05', 'x 2026.031 10h00', { format: '%Y.%j %Hh%M' }],
    ['1772532009 end=1772532001', '1772532000 end=1772532002', { pattern: 'end=(\\d+)' }],
    ['{"ts":1772532009,"end":1772532001}', '{"ts":1772532000,"end":1772532002}', { field: 'end' }]
  ])('puts %s before %s', async (first, second, params = {}) => {
    expect(await merged([second, '\n', first], params)).toBe(`${first}\n${second}`)
  })

  it('rejects an ambiguous day and month order', async () => {
    await expect(merged(['02/01/2026 10:00:00', '01/02/2026 09:00:00'])).rejects.toMatchObject({
      code: 'NS_E_INPUT_UNREADABLE',
      remedy: expect.stringContaining('%d/%m/%Y')
    })
  })

  it.each([{ format: '%Q' }, { pattern: '(' }, { timezone: 'Mars' }])('refuses %j', async params => {
    await expect(merged(['1772532009'], params)).rejects.toMatchObject({ code: 'NS_E_PARAMS_INVALID' })
  })
})

describe('time', () => {
  it.each([
    ['Dec 31 10:00:00 a\nJan  2 10:00:00 b\n', 2],
    ['03-03 10:00:00.000 one\n03-03 11:00:00.000 two\n', 2],
    ['Mar  3 10:00:00 a\nMar  3 10:00:01 -12 degrees\nMar  3 10:00:02 PM: suspend\n', 1]
  ])('cuts %j into %i chunks', async (log, chunks) => {
    expect(await texts('time', sourceOf({ log, _SUCCESS: 'x', empty: '\n' }))).toHaveLength(chunks)
    expect(warnings).toEqual([])
  })

  it.each([
    ['26/03/03 10:00:00 one\n26/03/03 11:00:00 two\n', 'format', 2],
    ['2026-03-03 10:00:00 CST one\n2026-03-03 11:00:00 CST two\n', 'timezone', 2],
    ['[11.20 10:00:00] a\n[08.15 10:00:00] b\n', 'lossy', 2],
    ['Mar  3 10:00:00 a\nMar  3 10:00:01 b\n2026-03-03T12:00:00Z c\n', 'lossy', 1]
  ])('refuses to guess the times of %j, and names %s', async (log, parameter, chunks) => {
    const cut = async (params: object) => await texts('time', sourceOf({ log }), { ...params })
    expect(await refusedThenLossy(cut, parameter)).toHaveLength(chunks)
    expect(warnings).toHaveLength(1)
  })
})
