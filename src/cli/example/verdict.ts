import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { colours, print, printRows } from '../output.ts'
import { formatBytes } from '../../util/format.ts'
import type { ExampleVerdict } from '../../sdk/examples/check.ts'

export async function showVerdict({ checks, table, text, files = [] }: ExampleVerdict, out: string): Promise<void> {
  if (table !== undefined && table[0] !== undefined)
    printRows(
      'table',
      'rows',
      table,
      Object.fromEntries(Object.keys(table[0]).map(name => [name, row => String(row[name] ?? '')]))
    )
  if (text !== undefined) print(text)
  for (const { path, about } of files) {
    const size = (await stat(join(out, path)).catch(() => undefined))?.size ?? 0
    print(`${join(out, path)}  ${formatBytes(size)}, ${about}`)
  }
  for (const { what, holds } of checks) print(`  ${holds ? colours.green('ok') : colours.red('WRONG')}  ${what}`)
}
