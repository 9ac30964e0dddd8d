import { afterAll, beforeAll, describe, it } from 'vitest'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { expectRightChecks, Lab } from './lab.ts'
import { IN_CI, PROGRAMS } from './programs.ts'

const hasNetworks = (await whyNoNetworks()) === undefined

describe.runIf(hasNetworks && process.arch === 'x64')("other people's programs on three kinds of CPU", () => {
  let machines: UserMachines
  let lab: Lab
  beforeAll(async () => {
    machines = await UserMachines.make()
    lab = await Lab.start(machines)
  })
  afterAll(async () => await machines.close())

  it.for(PROGRAMS.filter(({ name }) => !IN_CI.includes(name)))(
    '$name is checked and paid, and its forgery is refused',
    { timeout: 1_800_000 },
    async program => await expectRightChecks(lab, program)
  )
})
