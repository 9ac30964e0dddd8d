import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { expectRightChecks, FORGER, Lab } from './lab.ts'
import { type Program, TESTED_PROGRAMS, UNREPEATABLE } from './programs.ts'

const hasNetworks = (await whyNoNetworks()) === undefined
const LONG = { timeout: 1_800_000 }

describe.runIf(hasNetworks && process.arch === 'x64')("other people's programs, after map --test", () => {
  let machines: UserMachines
  let lab: Lab
  beforeAll(async () => {
    machines = await UserMachines.make()
    lab = await Lab.start(machines)
  }, LONG.timeout)
  afterAll(async () => await machines.close())

  const jobs = async () => (await lab.pool.json<{ jobs: object[] }>('job list')).jobs

  /** Four short chunks may be done before the last volunteer has the image, so each fetches it first. */
  async function distributeImage(program: Program): Promise<void> {
    const { names } = lab.pool
    const ready = new Set<string>()
    // a reference run can decide the chunk while a volunteer is still fetching
    await until(async () => {
      const { code, stderr, paid } = await lab.run({ ...program, line: '-- echo ::: 1' }, `--replicas ${names.length}`)
      expect(code, stderr).toBe(0)
      for (const name of paid) ready.add(name)
      return ready.size === names.length
    }, LONG.timeout)
  }

  it.for(UNREPEATABLE)('$name is told why it cannot repeat, before any volunteer works', LONG, async program => {
    const before = await jobs()
    const { code, line, stderr } = await lab.test(program)
    expect([code, line], stderr).toEqual([4, ''])
    expect(/^error .*/m.exec(stderr)?.[0]).toMatch(program.shows)
    expect(await jobs()).toHaveLength(before.length)
  })

  it.for(TESTED_PROGRAMS)(
    '$name is checked and paid after one paste, and its forgery is refused',
    LONG,
    async program => {
      const tested = await lab.test(program)
      expect(tested.code, tested.stderr).toBe(0)
      expect(tested.line).toMatch(program.finds ?? /^nightshift map /)
      const pasted = { ...program, line: tested.line.replace(/^.*? --trust open /, '') }
      await distributeImage(program)
      const honest = await lab.run(pasted)
      expect(honest, honest.stderr).toMatchObject({
        ...{ code: 0, struck: [], paid: lab.pool.names },
        job: { verification: { suspect: false } }
      })
      const isComplete = program.hasUnseenDifferences !== true
      if (isComplete)
        expect(honest, honest.stderr).toMatchObject({
          refused: [],
          job: { warnings: [], verification: { coverage: { compared: honest.job.chunks.total } } }
        })
      const forged = await lab.runWithForger(pasted)
      await lab.pool.json(`node pardon ${FORGER}`)
      const refused = isComplete ? [FORGER] : expect.arrayContaining([FORGER])
      expect(forged, forged.stderr).toMatchObject({ code: 0, refused })
      expect(forged.paid).not.toContain(FORGER)
      console.log(
        `${program.name}: ${honest.job.referenceRuns} reference runs, ${honest.job.executions} in all; ${tested.line}`
      )
    }
  )

  it.for(TESTED_PROGRAMS.filter(({ name }) => ['gromacs', 'iqtree', 'ngspice'].includes(name)))(
    '$name gets one complete line from a job that was not tested',
    LONG,
    // four short chunks may be done before the last volunteer has the image
    async program => await expectRightChecks(lab, { ...program, hasFewChunks: true })
  )

  it('delivers no value that a forger has changed within the default tolerance', LONG, async () => {
    const iqtree = TESTED_PROGRAMS.find(({ name }) => name === 'iqtree')!
    const options = "--overwrite --check '*.iqtree' --compare-through '*.iqtree=grep -aviE \"date|time\" {}'"
    const likelihoods = async () =>
      await machines.output('grep -h "^Log-likelihood of the tree" genes/*.iqtree', { cwd: lab.lastDirectory })
    await lab.run(iqtree, options)
    const right = await likelihoods()
    const { code, stderr, job } = await lab.runWithForger(iqtree, options)
    expect([code, job.verification.largestAccepted?.file], stderr).toEqual([0, expect.stringContaining('.iqtree')])
    expect(await likelihoods()).toBe(right)
  })
})
