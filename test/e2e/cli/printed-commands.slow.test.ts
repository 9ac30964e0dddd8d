import { existsSync } from 'node:fs'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

const NAME = "'my things $(touch PWNED)'"
let machines: UserMachines

beforeAll(async () => {
  machines = await UserMachines.make()
  await machines.up()
  await machines.output(`mkdir ${NAME}; echo one two >FILE`)
})
afterAll(async () => await machines.close())

it.each([
  ['app test', `nightshift app new ${NAME}/hello`],
  [
    'receipt verify',
    `nightshift job run --app ${NAME}/hello --input FILE --output json >job
    nightshift job get $(jq -r .id job) --out ${NAME}/got`
  ],
  ['ledger verify', `nightshift ledger export --out ${NAME}/journal`]
])('prints a command "%s" that can be pasted', async (next, script) => {
  const { stdout, stderr } = await machines.run(script)
  const [command = 'false'] = new RegExp(`nightshift ${next} .*`).exec(stdout + stderr) ?? []
  await machines.output(command)
  expect(existsSync(machines.path('PWNED'))).toBe(false)
})

it('gives a code if standard output is full', async () => {
  const { code, stderr } = await machines.run('nightshift job list >/dev/full')
  expect([code, /NS_E_\w+/.exec(stderr)?.[0]]).toEqual([1, 'NS_E_OUTPUT_UNWRITABLE'])
})
