import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { JobPlan } from '../../../src/coordinator/reports/plan.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { endOf, until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { expectRightChecks, FORGER, Lab } from './lab.ts'
import { IN_CI, PROGRAMS } from './programs.ts'
import type { WorkerStatus } from '../../../src/worker/reports.ts'

const hasNetworks = (await whyNoNetworks()) === undefined
const HMMER = { name: 'hmmer', image: 'tools', forgery: '' }

describe.runIf(hasNetworks && process.arch === 'x64')("other people's programs on three kinds of CPU", () => {
  let machines: UserMachines
  let lab: Lab
  beforeAll(async () => {
    machines = await UserMachines.make()
    lab = await Lab.start(machines)
  })
  afterAll(async () => await machines.close())

  it.for(PROGRAMS.filter(({ name }) => IN_CI.includes(name)))(
    '$name is checked and paid, and its forgery is refused',
    async program => await expectRightChecks(lab, program)
  )

  it('tells a forger of its ban, until it is pardoned', async () => {
    // the forger is banned before it ends the last chunk, which leaves the job short of a volunteer
    const forgery = 'sed -i s/^/x/ ./*.txt; [ ! -e c.txt ] || sleep 600'
    const forged = await lab.runWithForger({ ...HMMER, line: "--chunk 1 'echo {} >{}.txt' ::: a b c", forgery })
    expect(forged, forged.stderr).toMatchObject({ code: 0, struck: [FORGER] })
    const codes = async () =>
      (await lab.pool.json<WorkerStatus>('status', FORGER)).coordinators.flatMap(({ restrictions = [] }) =>
        restrictions.map(({ reason }) => reason.code)
      )
    await expect.poll(codes).toEqual(['BANNED'])
    await lab.pool.json(`node pardon ${FORGER}`)
    await expect.poll(codes).toEqual([])
    expect((await lab.pool.workers()).filter(({ banned, strikes }) => banned || strikes > 0)).toEqual([])
  })

  it('returns a job from the coordinator to its volunteers, with the command that map prints', async () => {
    // only volunteers have the preloaded library, so the coordinator alone would need half a minute
    // Each command gets a result of its own, or the rule would make different chunks equal.
    const line = '[ -n "$LD_PRELOAD" ] || sleep 4; phmmer -Z {2}000 --tblout {1.}-{2}.tbl {1} proteins.fa'
    const map = machines.start(
      `nightshift map --image localhost/tools:1 --trust open --chunk 1 '${line}' ::: query1.fa ::: $(seq 8)`,
      { cwd: await lab.prepare(HMMER) }
    )
    const ended = endOf(map)
    let printed = ''
    map.stderr?.on('data', data => (printed += data))
    const command = () => printed.match(/nightshift job update .*\n/g)?.at(-1)
    await until(async () => printed.includes('is not deterministic') && command() !== undefined, 240_000)
    await machines.output(command() ?? '')
    const { code, stderr } = await ended
    expect(code, stderr).toBe(0)
    const { job, paid, struck } = await lab.lastJob()
    expect([paid.length > 0, struck]).toEqual([true, []])
    expect(job.verification.coverage?.compared).toBeGreaterThan(0)
  })

  it('counts a crash on an older CPU as a failed run, and reports one that happens everywhere', async () => {
    const line = `'[ {} != b ] || kill -SEGV $$; [ -z "$CPU_LEVEL" ] || kill -ILL $$; echo {} >{}.txt' ::: a b`
    const { code, struck, stderr, job } = await lab.run({ ...HMMER, line }, '--retries 1 --joblog ../crashes')
    expect([code, struck], stderr).toEqual([3, []])
    expect(await machines.output('cut -f 1,8 crashes | sort')).toBe('1\t0\n2\t11\nSeq\tSignal\n')
    expect(job.warnings.join()).not.toContain('Next time')
  })

  it('reuses the results of a dismissed worker with a warning, and not those of a distrusted one', async () => {
    const options = '--partitioner lines --param partitioner.count=1 --input three.txt --output json'
    const run = async (more: string) => {
      const { id } = JSON.parse(await machines.output(`nightshift job run ${options} ${more}`)) as JobView
      return await lab.pool.json<JobView>(`job describe ${id}`)
    }
    await machines.output('nightshift app new words; seq 2 >three.txt; nightshift node dismiss host3')
    const { id } = await run('--app words --replicas 2')
    await machines.output('nightshift node dismiss host3 --remove; nightshift node dismiss host1')
    const warned = await run(`--reuse ${id}`)
    expect(warned.reuse?.chunks).toBe(2)
    const [remedy] = /--distrust \w+$/.exec(warned.warnings.join()) ?? []
    expect(await run(`--reuse ${id} ${remedy}`)).toMatchObject({
      reuse: { notReused: { DISTRUSTED: 2 } },
      warnings: []
    })
    const unknown = await machines.run(`nightshift job run ${options} --reuse ${id} --distrust nobody`)
    expect(JSON.parse(unknown.stdout).error.code).toBe('NS_E_USAGE')
  })

  it('says when workers share an address, until the lab vouches for them', async () => {
    const { invitation } = await lab.pool.json<{ invitation: string }>('invite')
    const second = `export HOME=$PWD/second; mkdir $HOME; nightshift config set profile always nice 0`
    await machines.output(`${second}; nightshift lend ${invitation} --name second`, { on: 'host2' })
    await machines.output('nightshift node dismiss host1')
    const planned = async () => (await lab.pool.json<JobPlan>('job plan --app words --input three.txt')).sharedAddress
    await expect.poll(planned, { interval: 2000 }).toMatchObject({ hosts: 2 })
    const findings = async () => (await machines.run('nightshift doctor --no-self-tests --output json')).stdout
    expect(await findings()).toContain('SHARED_ADDRESS')
    const [command = ''] = /nightshift node vouch .*/.exec((await machines.run('nightshift node list')).stderr) ?? []
    await machines.output(command)
    expect(await planned()).toBeUndefined()
    expect((await lab.pool.workers()).filter(({ vouched, trusted }) => vouched && !trusted)).toHaveLength(2)
  })
})
