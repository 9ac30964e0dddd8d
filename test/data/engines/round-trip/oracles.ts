import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import Papa from 'papaparse'
import { folder } from '../../../support/folder.ts'

// Readers and writers that share no code with the engines. scripts/prerequisites installs the Python ones.

const here = (path: string): string => fileURLToPath(new URL(path, import.meta.url))

export const fixture = (name: string): Buffer => readFileSync(here(`../fixtures/tables/${name}`))

/** `-S` keeps out the system's packages, such as a NumPy that is too old for pyarrow. */
export function python(script: string, ...args: readonly (string | number)[]): string {
  const env = { PYTHONPATH: here('../../../../node_modules/.cache/nightshift/table-tools') }
  return String(
    execFileSync('/usr/bin/python3', ['-S', here(script), ...args.map(String)], { env, maxBuffer: 2 ** 28 })
  )
}

export interface ArrowTable {
  readonly schema: readonly string[]
  readonly metadata: Readonly<Record<string, string>>
  /** values as Python prints them; times as integers */
  readonly rows: readonly (readonly string[])[]
}

export async function readByArrow(files: readonly Buffer[]): Promise<ArrowTable[]> {
  const dir = await folder(Object.fromEntries(files.map((bytes, i) => [String(i), bytes])))
  return JSON.parse(python('parquet.py', 'read', ...files.map((_, i) => join(dir, String(i))))) as ArrowTable[]
}

export const readByPapa = (text: unknown, delimiter = ','): string[][] =>
  Papa.parse<string[]>(String(text), { delimiter, newline: '\n', skipEmptyLines: true }).data

/** The chunks as the results of an app that changes nothing. */
export const unchanged = (chunks: readonly Buffer[], extension: string): Record<string, Buffer> =>
  Object.fromEntries(chunks.map((chunk, i) => [`${i}.${extension}`, chunk]))
