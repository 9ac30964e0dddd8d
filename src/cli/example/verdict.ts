import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { colours, formatBytes, print, printRows } from '../output.ts'
import type { ExampleCase } from '../../sdk/examples/catalog.ts'

/** What the check.mjs of an example finds in a result. */
export interface ExampleVerdict {
  /** sentences about the result, and whether they hold */
  readonly checks: readonly { readonly what: string; readonly holds: boolean }[]
  readonly table?: readonly Readonly<Record<string, string | number>>[]
  readonly text?: string
  /** files worth a look, with what is in them */
  readonly files?: readonly { readonly path: string; readonly about: string }[]
}

interface Checked {
  /** folder of the example, with its input */
  readonly dir: string
  /** folder of the result */
  readonly out: string
  readonly library?: unknown
  /** the case that ran, and how many chunks it had */
  readonly chosen?: ExampleCase
  readonly chunks?: number
}

/** Looks at a result the way its example says. A result that cannot be read is wrong, with the reason. */
export async function checkResult(example: string, folders: Checked): Promise<ExampleVerdict> {
  const { check } = (await import(pathToFileURL(join(example, 'check.mjs')).href)) as {
    check: (folders: Checked) => Promise<ExampleVerdict>
  }
  try {
    return await check(folders)
  } catch (error) {
    return { checks: [{ what: `the result can be read: ${String(error)}`, holds: false }] }
  }
}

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
