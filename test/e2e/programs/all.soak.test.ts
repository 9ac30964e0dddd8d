import { cp, readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, describe, it } from 'vitest'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { expectRightChecks, Lab } from './lab.ts'
import { IN_CI, type Program, PROGRAMS } from './programs.ts'

const hasNetworks = (await whyNoNetworks()) === undefined
const programs = PROGRAMS.filter(({ name }) => !IN_CI.includes(name))

describe.runIf(hasNetworks && process.arch === 'x64')("other people's programs on several kinds of CPU", () => {
  let machines: UserMachines
  let lab: Lab
  beforeAll(async () => {
    machines = await UserMachines.make()
    lab = await Lab.start(machines)
  })
  afterAll(async () => await machines.close())

  function testEach(selected: readonly Program[]): void {
    it.for(selected)(
      '$name is checked and paid, and its forgery is refused',
      { timeout: 1_800_000 },
      async program => await expectRightChecks(lab, program)
    )
  }

  /** The worker restarts, so that it also reports the older CPU. */
  async function replaceHaswellByNehalem(): Promise<void> {
    const dir = dirname(lab.pool.forgeriesOf('host2'))
    const isConnected = async () => (await lab.pool.workers()).find(({ name }) => name === 'host2')?.connected === true
    await machines.output('nightshift down', { on: 'host2' })
    await until(async () => !(await isConnected()))
    await lab.pool.setCpu('host2', 'nehalem')
    await cp(join(dirname(lab.pool.forgeriesOf('host3')), 'lscpu'), join(dir, 'lscpu'))
    await machines.output(`PATH=${dir}:$PATH nightshift lend`, { on: 'host2' })
    await until(isConnected)
  }

  describe('with chaotic results', () => testEach(programs.filter(({ isChaotic }) => isChaotic)))

  describe('with results that a remedy reconciles', () => {
    // A remedy is proposed only if two volunteers differ, and without AVX-512 this machine computes like the Haswell.
    beforeAll(async () => {
      if (!(await readFile('/proc/cpuinfo', 'utf8')).includes(' avx512f')) await replaceHaswellByNehalem()
    })

    testEach(programs.filter(({ isChaotic }) => !isChaotic))
  })
})
