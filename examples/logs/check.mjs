import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Recounts independently, by splitting lines at their quotes. */
export async function check({ dir, out }) {
  const report = JSON.parse(await readFile(join(out, 'report.json'), 'utf8'))
  const lines = (await readFile(join(dir, 'input/access.log'), 'latin1')).trimEnd().split('\n')
  const ends = lines.map(line => line.split('" ')[1].split(' '))
  const bytes = ends.reduce((sum, [, size]) => sum + (size === '-' ? 0 : Number(size)), 0)
  const failed = ends.filter(([status]) => status >= '400').length
  const top = (counts, most) => Object.entries(counts).sort((a, b) => b[1] - a[1]).slice(0, most)
  return {
    table: top(report.pages, 8).map(([page, requests]) => ({ page, requests })),
    text: `${Object.keys(report.visitors).length} visitors, busiest hour ${top(report.hours, 1)[0].join(' with ')} requests; failed most: ${top(report.errors, 1)[0].join(', ')} times`,
    checks: [
      { what: `all ${lines.length} lines were read`, holds: report.lines === lines.length && report.unread === 0 },
      { what: `${bytes} bytes were sent, as counted here too`, holds: report.bytes === bytes },
      { what: `${failed} requests failed, as counted here too`, holds: top(report.errors, Infinity).reduce((sum, [, n]) => sum + n, 0) === failed }
    ]
  }
}
