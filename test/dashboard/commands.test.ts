import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { programFor } from '../../src/cli/program.ts'

const DASHBOARD_DIR = 'src/dashboard'

/** Every CLI command that the dashboard shows, with interpolations replaced by "1". */
const shown = readdirSync(DASHBOARD_DIR, { recursive: true, encoding: 'utf8' })
  .filter(name => /\.tsx?$/.test(name))
  .flatMap(name => [...readFileSync(join(DASHBOARD_DIR, name), 'utf8').matchAll(/(['`])(nightshift (?:(?!\1).)+)\1/g)])
  .map(([, , command = '']) => command.replaceAll(/\$\{[^}]*\}/g, '1'))

it.each([...new Set(shown)])('"%s" is a valid CLI command', async command => {
  let wasRun = false
  const program = await programFor(['node', ...command.split(' ')], () => () => {
    wasRun = true
    return Promise.resolve()
  })
  await program.parseAsync(['node', ...command.split(' ')])
  expect(wasRun).toBe(true)
})
