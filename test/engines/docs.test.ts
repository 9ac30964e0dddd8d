import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { validateParams } from '../../src/data/blocks/params.ts'
import { findExample } from '../../src/sdk/examples/catalog.ts'
import { jsonOrText } from '../../src/sdk/jobs/params.ts'
import { builtinEngines } from '../../src/data/engines/engines.ts'

const page = readFileSync('docs/engines.md', 'utf8')
/** Sections of the README that the rows link to. */
const sections = readFileSync('examples/partitioning/README.md', 'utf8').split(/^## /m)

/** Rows of both tables: engines, parameters, example options and runnable examples. */
const rows = [...page.matchAll(/^\|[^|]*\|[^|]*\|([^|]*)\|([^|]*)\| (`--.*?`|_the default_) *\|(.*)\|$/gm)].map(
  ([, engines = '', params = '', example = '', runs = '']) => ({
    engines: namesIn(engines),
    params: namesIn(params),
    example,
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

  it.each(rows.filter(({ example }) => example.startsWith('`')))('has an example that works: $example', async row => {
    const [, kind, name = ''] = /--(partitioner|assembler) ([\w-]+)/.exec(row.example) ?? []
    const engine = builtinEngines[kind as 'partitioner' | 'assembler'](name)
    expect(row.engines).toContain(name)
    if (engine === undefined) throw new Error(`there is no ${name}`)
    const given = [...row.example.matchAll(/--param (?:'([^']*)'|([^\s`]+))/g)].map(([, quoted, plain]) => {
      const [, key = '', value = ''] = /^\w+\.(\w+)=(.*)$/.exec(quoted ?? plain ?? '') ?? []
      return [key, jsonOrText(value)] as const
    })
    await validateParams(engine, Object.fromEntries(given))
    expect(Object.keys(engine.paramsSchema['properties'] ?? {})).toEqual(expect.arrayContaining(row.params))
  })
})
