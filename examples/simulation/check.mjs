import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Compares the simulation with queueing theory (the Erlang C formula). */
export async function check({ out }) {
  const [names, ...rows] = (await readFile(join(out, 'years.csv'), 'utf8')).trim().split(/\r?\n/).map(line => line.split(','))
  const years = rows.map(row => Object.fromEntries(row.map((value, i) => [names[i], Number(value)])))
  const results = [...new Set(years.map(year => year.doctors))].map(doctors => {
    const played = years.filter(year => year.doctors === doctors)
    const patients = played.reduce((sum, year) => sum + year.patients, 0)
    const wait = played.reduce((sum, year) => sum + year.mean_wait * year.patients, 0) / patients
    return { doctors, years: played.length, patients, wait, formula: erlangWait(doctors, 12, 30) }
  })
  return {
    table: results.map(({ wait, formula, ...rest }) => ({ ...rest, 'minutes of waiting': wait.toFixed(2), 'by the formula': formula.toFixed(2) })),
    checks: results.map(({ doctors, wait, formula }) => ({
      what: `with ${doctors} doctors the mean wait is within 10 % of Erlang's formula`,
      holds: Math.abs(wait - formula) < 0.1 * formula
    }))
  }
}

function erlangWait(servers, arrival, treatment) {
  const load = treatment / arrival
  let term = 1
  let idle = 1
  for (let n = 1; n < servers; n++) idle += term *= load / n
  const busy = (term * load) / servers / (1 - load / servers)
  return ((busy / (idle + busy)) * treatment) / (servers - load)
}
