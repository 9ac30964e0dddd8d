import { readdir } from 'node:fs/promises'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { FORGER, pardonForger, runWithForger } from './mixed-pool.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'

const hasNetworks = (await whyNoNetworks()) === undefined
const SEEDS = '--partitioner lines --param partitioner.count=1 --input seeds.txt'
const CHUNKS = 12
const FORGERY = ['main.py', 'os.chdir(', 'state[70, 3] += 0.01\nos.chdir('] as const

describe.runIf(hasNetworks && process.arch === 'x64')(
  'a simulation on volunteers whose CPUs differ, for a lab without containers',
  () => {
    let machines: UserMachines
    let pool: VolunteerPool
    let job: JobView
    beforeAll(async () => {
      machines = await UserMachines.make()
      pool = await VolunteerPool.start(machines, '--no-containers')
      await pool.add(['native', 'native', 'native', 'haswell', 'haswell', 'nehalem'])
      await pool.install('test/support/ensemble')
      await machines.output(`seq ${CHUNKS} >seeds.txt`)
    })
    afterAll(async () => await machines.close())

    it('pays the honest ones, and catches one that changes a single value', async () => {
      job = await runWithForger(pool, 'ensemble', SEEDS, FORGERY)
      await pardonForger(pool)
      expect(job.referenceRuns).toBe(0)
      expect(job.verification.differences?.[0]?.largest?.place).toMatch(/\b71\b.*\b4$/)
      expect(job.verification.coverage).toMatchObject({ compared: CHUNKS, maxWrong: 0 })
      await machines.output(`nightshift job get ${job.id} --out done; nightshift receipt verify done/receipt.json`)
    })

    it('delivers the log with the logs, which shows that the task saw one CPU', async () => {
      const names = Array.from({ length: CHUNKS }, (_, i) => `${i + 1}.csv.gz`)
      expect((await readdir(machines.path('out'))).sort()).toEqual(['.nightshift-result.json', ...names.sort()])
      expect(await machines.output(`nightshift job logs ${job.id}`)).toMatch(/finished at \S+ on 1 CPU/)
    })

    it('stalls the app if it demands equal bytes, with commands that get it through', async () => {
      const { id } = JSON.parse(
        await machines.output(`seq 3 >seeds.txt
        jq 'del(.determinism, .compare)' ensemble/manifest.json >manifest.json
        mv manifest.json ensemble
        sed -i '/\\.log/d' ensemble/app/main.py
        NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/ensemble nightshift job run --detach --app ./ensemble ${SEEDS} --output json`)
      ) as JobView
      const view = async () => await pool.json<JobView>(`job describe ${id}`)
      const adviceIn = ({ warnings }: JobView) => /nightshift job update .*/.exec(warnings.join('\n'))?.[0]
      await until(async () => adviceIn(await view()) !== undefined, 600_000)
      const first = adviceIn(await view()) ?? ''
      await machines.output(first)
      // If machines of one kind were compared first, the job has seen only the timestamps differ.
      if (first.endsWith(' --tolerance 0')) {
        const needsMore = (now: JobView) => now.state !== 'COMPLETED' && adviceIn(now)?.includes('rounding') === true
        await until(async () => await view().then(now => now.state === 'COMPLETED' || needsMore(now)), 600_000)
        const now = await view()
        // Such machines can still complete the job by themselves, and the update is then refused.
        if (needsMore(now)) await machines.run(adviceIn(now) ?? '')
      }
      await machines.output(`nightshift job wait ${id} --timeout 600`)
      expect(await view()).toMatchObject({ state: 'COMPLETED', strikes: 0 })
    })
  }
)

it.runIf(hasNetworks && process.arch === 'x64')('strikes that forger if its checkers have the same CPU', async () => {
  const machines = await UserMachines.make()
  onTestFinished(async () => await machines.close())
  const pool = await VolunteerPool.start(machines)
  await pool.add(['native', 'native', 'native'])
  await pool.install('test/support/ensemble')
  await machines.output('seq 4 >seeds.txt')
  await runWithForger(pool, 'ensemble', SEEDS, FORGERY)
  expect((await pool.workers()).filter(({ strikes }) => strikes > 0).map(({ name }) => name)).toEqual([FORGER])
})
