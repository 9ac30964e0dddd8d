import { execFileSync } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type Plugin, rolldown } from 'rolldown'
import { expect, it } from 'vitest'
import { folder } from '../support/folder.ts'

const PROGRAM = `
const note: string = 'né 🌙 { ...a, b }'
export const grow = (old: object) => ({ ...old, inner: { ...old, note }, n: 1 })
export const rest = ({ ...all }) => all
`

it('builds spreads that mean the same, and whose objects share a hidden class', async () => {
  const script = new URL('../../scripts/spreads.mjs', import.meta.url)
  const { fastSpreads } = (await import(script.href)) as { fastSpreads: Plugin }
  const input = join(await folder(), 'program.ts')
  await writeFile(input, PROGRAM)
  const bundle = await rolldown({ input, plugins: [fastSpreads] })
  const { output } = await bundle.generate().finally(async () => await bundle.close())
  const check = `
    const old = JSON.parse('{ "n": 0, "__proto__": 2 }')
    const made = Array.from({ length: 1000 }, () => grow(rest(old)))
    console.log(%HaveSameMap(made[998], made[999]), JSON.stringify(made[999]))`
  const printed = execFileSync(process.execPath, ['--allow-natives-syntax', '--input-type=module'], {
    input: output[0].code + check,
    encoding: 'utf8'
  })
  expect(printed).toBe('true {"n":1,"__proto__":2,"inner":{"n":0,"__proto__":2,"note":"né 🌙 { ...a, b }"}}\n')
})
