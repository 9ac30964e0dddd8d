import { createReadStream } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'

/** Recomputes the totals without a database. */
export async function check({ dir, out }) {
  const states = JSON.parse(await readFile(join(out, 'states.json'), 'utf8'))
  const airports = new Map(
    (await readFile(join(dir, 'app/airports.csv'), 'utf8')).split(/\r?\n/).map(line => {
      const fields = line.match(/("[^"]*"|[^,]*)(?:,|$)/g).map(field => field.replace(/,$/, '').replaceAll('"', ''))
      return [fields[0], fields[3]]
    })
  )
  const expected = {}
  let names
  for await (const line of createInterface({ input: createReadStream(join(dir, 'input/flights.csv')) })) {
    const fields = line.split(',')
    if (names === undefined) {
      names = fields
      continue
    }
    const delay = Number(fields[names.indexOf('delay')])
    const sums = (expected[airports.get(fields[names.indexOf('origin')]) ?? 'unknown'] ??= { flights: 0, minutes: 0, late: 0 })
    sums.flights++
    sums.minutes += delay
    if (delay >= 60) sums.late++
  }
  const largest = Object.entries(states).sort((a, b) => b[1].flights - a[1].flights)
  const same = Object.entries(expected).every(([state, sums]) => Object.entries(sums).every(([name, value]) => states[state]?.[name] === value))
  const total = largest.reduce((sum, [, { flights }]) => sum + flights, 0)
  return {
    table: largest.slice(0, 8).map(([state, { flights, minutes, late }]) => ({
      state,
      flights,
      'mean delay': `${(minutes / flights).toFixed(1)} min`,
      'an hour late': `${((100 * late) / flights).toFixed(1)} %`
    })),
    checks: [
      { what: `${total} flights, none lost`, holds: total === Object.values(expected).reduce((sum, { flights }) => sum + flights, 0) },
      { what: `the sums of all ${Object.keys(expected).length} states are those counted here without a database`, holds: same && largest.length === Object.keys(expected).length }
    ]
  }
}
