import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { validateParams } from '../../../src/data/blocks/params.ts'
import { findExample } from '../../../src/sdk/examples/catalog.ts'
import { jsonOrText } from '../../../src/sdk/jobs/params.ts'
import { builtinEngines } from '../../../src/data/engines/engines.ts'

const page = readFileSync('docs/engines.md', 'utf8')
/** Sections of the README that the rows link to. */
const sections = readFileSync('examples/partitioning/README.md', 'utf8').split(/^## /m)

/** Rows of both tables: engines, parameters with or without example values, and runnable examples. */
const rows = [...page.matchAll(/^\|[^|]*\|[^|]*\|([^|]*)\|([^|]*)\| (\[`partitioning.*)\|$/gm)].map(
  ({ 1: engines = '', 2: params = '', 3: runs = '', index }) => ({
    kind: index < page.indexOf('## Assemblers') ? ('partitioner' as const) : ('assembler' as const),
    engines: namesIn(engines),
    params: [...params.matchAll(/`(\w+)(?:=([^`]*))?`/g)].map(([, name = '', value]) => ({ name, value })),
    runs: [...runs.matchAll(/\[`(partitioning\/[\w-]+)`\]\[(\w+)\]/g)]
  })
)

function namesIn(cell: string): string[] {
  return [...cell.matchAll(/`([\w-]+)`/g)].map(([, name = '']) => name)
}

describe('docs/engines.md', () => {
  it('has a row for every engine', () => {
    const named = new Set(rows.flatMap(row => row.engines))
    const all = builtinEngines.list().map(({ name }) => name)
    expect([...named].sort()).toEqual([...new Set(all)].sort())
  })

  it.each(rows)('links $engines to a documented, self-contained example', async row => {
    const used = new Set<string>()
    for (const [, name = '', section = ''] of row.runs) {
      const { chosen } = await findExample(name)
      if (chosen === undefined) throw new Error(`${name} is no case`)
      expect(page).toContain(`\n[${section}]: ../examples/partitioning/README.md#${section}\n`)
      expect(sections.find(text => text.toLowerCase().startsWith(`${section}\n`))).toMatch(
        new RegExp(`run ${name} +# ${chosen.shows}\n`)
      )
      used.add(chosen.partitioner).add(chosen.assembler)
    }
    expect([...used]).toEqual(expect.arrayContaining(row.engines))
  })

  it.each(rows)('names parameters of $engines that exist, with values that work', async ({ kind, engines, params }) => {
    const given = params.flatMap(({ name, value }) => (value === undefined ? [] : [[name, jsonOrText(value)] as const]))
    for (const name of engines) {
      const engine = builtinEngines[kind](name)
      if (engine === undefined) throw new Error(`there is no ${name}`)
      await validateParams(engine, Object.fromEntries(given))
      const known = Object.keys(engine.paramsSchema['properties'] ?? {})
      expect(known).toEqual(expect.arrayContaining(params.map(param => param.name)))
    }
  })
})
