import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { RELEASES as ALL_RELEASES } from '../../upgrade/releases.ts'

/** What programs can rely on: for each command, route or type, its flags, fields or members. */
export type Surface = ReadonlyMap<string, readonly string[]>

/** The commits that were released, oldest first. */
export const RELEASES = ALL_RELEASES.map(({ commit }) => commit)

type Part = 'declared' | 'types' | 'output'

const fileOf = (release: string, part: Part): string =>
  join(import.meta.dirname, '../snapshots', `${release}.${part}.tsv`)

export async function writeSnapshot(release: string, part: Part, surface: Surface): Promise<void> {
  const lines = [...surface].map(([name, items]) => `${[name, ...[...new Set(items)].sort()].join('\t')}\n`)
  await writeFile(fileOf(release, part), lines.sort().join(''))
}

export async function readSnapshot(release: string, part: Part): Promise<Surface> {
  const lines = (await readFile(fileOf(release, part), 'utf8')).trimEnd().split('\n')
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
