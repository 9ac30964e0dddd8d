import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { declaredSurface } from './declared.ts'
import { outputSurface } from './output.ts'
import type { Surface } from './surface-type.ts'
import { typeSurface } from './types.ts'

const READERS = { declared: declaredSurface, types: typeSurface, output: outputSurface }
type Part = keyof typeof READERS
export const PARTS = Object.keys(READERS) as readonly Part[]

/** @param root a built checkout */
export const surfaceOf = async (root: string, part: Part): Promise<Surface> => await READERS[part](root)

const fileOf = (part: Part): string => join(import.meta.dirname, '../recorded', `${part}.tsv`)

export async function writeSnapshot(part: Part, surface: Surface): Promise<void> {
  const lines = [...surface].map(([name, items]) => `${[name, ...[...new Set(items)].sort()].join('\t')}\n`)
  await writeFile(fileOf(part), lines.sort().join(''))
}

export async function readSnapshot(part: Part): Promise<Surface> {
  const lines = (await readFile(fileOf(part), 'utf8')).trimEnd().split('\n')
  return new Map(lines.map(line => line.split('\t')).map(([name = '', ...items]) => [name, items]))
}

/** Everything that `released` has and `current` lacks. Additions are fine. */
export function missingFrom(current: Surface, released: Surface): string[] {
  return [...released].flatMap(([name, items]) => {
    const present = current.get(name)
    if (present === undefined) return [name]
    return items.filter(item => !present.includes(item)).map(item => `${name}: ${item}`)
  })
}
