import { readFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { UserMachines } from '../support/user-machines.ts'
import { DIFFERENCES } from './differences.ts'
import { manualScripts, RESULTS_FILE, runScript } from './scripts.ts'

const recorded = JSON.parse(readFileSync(RESULTS_FILE, 'utf8')) as Record<string, string>
let machines: UserMachines

beforeAll(async () => {
  machines = await UserMachines.make()
  await machines.up()
})
afterAll(async () => await machines.close())

function replaced(text: string, replacements: readonly (readonly [string, string])[]): string {
  return replacements.reduce((result, [from, to]) => {
    expect(result).toContain(from)
    return result.replaceAll(from, () => to)
  }, text)
}

it.each(manualScripts())('prints what it did with the last release: $name', async ({ name, text }) => {
  const changes = DIFFERENCES.flatMap(({ scripts = [] }) => scripts.filter(script => script.name === name))
  const upgrade = changes.flatMap(change => change.upgrade ?? [])
  const prints = changes.flatMap(change => change.prints ?? [])
  const { stdout, stderr } = await runScript(machines, { name, text: replaced(text, upgrade) })
  expect(stdout, stderr).toBe(replaced(recorded[name] ?? expect.fail('record it'), prints))
})
