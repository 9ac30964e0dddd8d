import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import type { ResultEvent } from '../../../src/model/open-job.ts'
import { BUSYBOX } from '../../containers/support/image.ts'
import { until } from '../../support/command.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'

const PATIENCE = { timeout: 300_000, interval: 500 }
const square = (plus: number): string =>
  `read n <"$TASK_DIR/data.bin"; sleep 0.3; echo $((n * n + ${plus})) >"$TASK_RESULTS_DIR/$n"`

describe.runIf(process.getuid?.() === 0 && BUSYBOX !== undefined)('an open job on volunteers', () => {
  let machines: UserMachines
  let pool: VolunteerPool

  beforeAll(async () => {
    machines = await UserMachines.make()
    pool = await VolunteerPool.start(machines)
    await pool.add(['native', 'native', 'native'])
    await pool.importBusybox()
  })
  afterAll(async () => await machines.close())

  it('loses nothing through a forger, a new app, and kills of the reader, the coordinator and a worker', async () => {
    await pool.writeApp('old', square(0))
    await pool.writeApp('new', square(1))
    await machines.output('mkdir in; for n in $(seq 12); do echo $n >in/$n; done; touch events')
    const trusting = 'NIGHTSHIFT_TRUSTED_FOLDERS=$PWD nightshift'
    const id = (await machines.output(`${trusting} job run --open --app ./old --id-only`)).trim()
    const status = async (): Promise<JobView> => await pool.json(`job describe ${id}`)
    const read = `nightshift job results ${id} --follow --consume --out saved >>events`
    const reader = machines.start(`exec ${read}`)
    await writeFile(join(pool.forgeriesOf('host2'), 'main.sh'), square(7))

    await machines.output(`nightshift job add ${id} in/[1-6]`)
    await expect.poll(async () => (await status()).chunks.done, PATIENCE).toBeGreaterThan(1)
    reader.kill('SIGKILL')
    await machines.kill('coordinator')
    machines.start('exec nightshift coordinator >>coordinator.log 2>&1')
    await until(async () => (await machines.run('nightshift node list')).code === 0)
    await machines.output(`${trusting} job update ${id} --app ./new`)
    const { chunks } = await pool.json<{ chunks: { isNew: boolean }[] }>(`job add ${id} in/*`)
    expect(chunks.filter(({ isNew }) => isNew)).toHaveLength(6)
    const { stdout: pid } = await machines.run('jq .pid $(find ~ -name api.json)', { on: 'host1' })
    process.kill(Number.parseInt(pid), 'SIGKILL')
    await machines.output('nightshift lend', { on: 'host1' })
    const conflict = await machines.run(`echo 0 >1; echo 13 >13; nightshift job add ${id} 13 1`)
    expect(conflict.stderr).toContain('NS_E_CHUNK_CONFLICT')
    await machines.output(`nightshift job close ${id}; ${read}`)

    const lines = (await machines.output('cat events')).trim().split('\n')
    const latest = new Map(lines.map(line => JSON.parse(line) as ResultEvent).map(event => [event.key, event]))
    expect(latest.size).toBe(12)
    await machines.output(`nightshift job get ${id} --out job; nightshift receipt verify job/receipt.json`)
    for (const [key, { kind, app }] of latest) {
      expect(kind).toBe('accepted')
      expect(Number(key) <= 6 || app === 'new@1.0').toBe(true)
      expect(await machines.output(`cat job/outputs/${key}/${key}`)).toBe(
        `${Number(key) ** 2 + Number(app === 'new@1.0')}\n`
      )
    }
    const { cost, strikes } = await status()
    const struck = (await pool.workers()).filter(worker => worker.strikes > 0).map(({ name }) => name)
    expect(struck).toEqual(strikes > 0 ? ['host2'] : [])
    await expect
      .poll(async () => (await pool.earnings()).reduce((a, b) => a + b), PATIENCE)
      .toBeCloseTo(Number(cost), 7)
    expect((await pool.earnings()).map(amount => amount > 0)).toEqual([true, false, true])
  })
})
