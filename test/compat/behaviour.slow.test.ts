import { readFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { UserMachines } from '../support/user-machines.ts'
import { RELEASES } from '../upgrade/releases.ts'
import { resultsFile, runScript, scriptsOf } from './behaviour/scripts.ts'

describe.each(RELEASES)('a script for release $version', ({ version }) => {
  const recorded = JSON.parse(readFileSync(resultsFile(version), 'utf8')) as Record<string, string[]>
  let machines: UserMachines
  beforeAll(async () => {
    machines = await UserMachines.make()
    await machines.up()
  })
  afterAll(async () => await machines.close())

  it.each(scriptsOf(version))('gives its result: $name', async script => {
    const prelude = script.needsAdapter ? `export NIGHTSHIFT_COMPAT=${version}` : ''
    const { lines, stderr } = await runScript(machines, script, prelude)
    expect(lines, stderr).toEqual(recorded[script.name])
  })
})
