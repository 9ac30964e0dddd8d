import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { AttemptView } from '../../../src/coordinator/access/chunks.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import type { CoordinatorAccount } from '../../../src/worker/reports.ts'
import { BUSYBOX } from '../../containers/support/image.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'

const MAP = 'nightshift map --image localhost/box:1 --trust open --chunk 1'
const EACH_LINE = '--partitioner lines --param partitioner.count=1 --input numbers.txt'
const OLD_CPU = 'host4'
const PATIENCE = { timeout: 180_000, interval: 1000 }

interface Wallet {
  readonly coordinators: readonly CoordinatorAccount[]
}

describe.runIf(process.getuid?.() === 0 && BUSYBOX !== undefined && process.arch === 'x64')('volunteers', () => {
  let machines: UserMachines
  let pool: VolunteerPool

  beforeAll(async () => {
    machines = await UserMachines.make()
    pool = await VolunteerPool.start(machines)
    await pool.add(['native', 'native', 'native'])
    await pool.add(['nehalem'])
    await pool.importBusybox()
  })
  afterAll(async () => await machines.close())

  async function lastJob(): Promise<JobView> {
    const { jobs } = await pool.json<{ jobs: JobView[] }>('job list')
    return await pool.json(`job describe ${jobs.toSorted((a, b) => a.createdAt - b.createdAt).at(-1)?.id}`)
  }

  async function accounts(): Promise<readonly (CoordinatorAccount | undefined)[]> {
    const wallets = pool.names.map(async on => await pool.json<Wallet>('wallet peers', on))
    return (await Promise.all(wallets)).map(({ coordinators }) => coordinators[0])
  }

  it('are paid for the finished runs of a search that --halt ends', async () => {
    const search = `'sleep 2; echo {} >{}.txt; [ {} = 9 ]' ::: $(seq 200)`
    await machines.run(`${MAP} --halt now,success=1 ${search}`, { cwd: 'now' })
    expect(await machines.output('cat now/9.txt')).toBe('9\n')
    await expect.poll(async () => (await lastJob()).state, PATIENCE).toBe('CANCELLED')
    const earned = async () => (await pool.earnings()).reduce((sum, amount) => sum + amount)
    await expect.poll(earned, PATIENCE).toBeCloseTo(Number((await lastJob()).cost), 7)
    // a run that ends while its recall is on the way is late too
    const late = (await accounts()).reduce((sum, account) => sum + (account?.reputation.late ?? NaN), 0)
    expect(late).toBeLessThan((await lastJob()).chunks.done)
    expect(await accounts()).toMatchObject(pool.names.map(() => ({ exposure: '0' })))
    const { tasks } = await pool.json<{ tasks: AttemptView[] }>(`job tasks ${(await lastJob()).id} --limit 500`)
    expect(new Set(tasks.flatMap(({ usage, state }) => (usage === undefined ? [] : state)))).toEqual(
      new Set(['SETTLED'])
    )
  })

  it('finish their running commands with --halt soon', async () => {
    const search = `'[ {} = 2 ] || sleep 15; echo {} >{}.txt; [ {} = 2 ]' ::: $(seq 200)`
    const { stderr } = await machines.run(`${MAP} --halt soon,success=1 ${search}`, { cwd: 'soon' })
    expect(await machines.output('cat soon/1.txt soon/2.txt'), stderr).toBe('1\n2\n')
    expect(Number(await machines.output('ls soon | wc -l'))).toBeLessThan(30)
  })

  it('run a long task about once under sampling, and find no fault with the coordinator', async () => {
    await pool.writeApp(
      'copy',
      'read n <"$TASK_DIR/data.bin"; [ $n -lt 1000 ] || sleep 31; echo $n >"$TASK_RESULTS_DIR/$n"'
    )
    await machines.output('seq 300 >numbers.txt')
    await pool.run('copy', `${EACH_LINE} --confidence 99`)
    await machines.output('seq 1001 1016 >numbers.txt')
    const job = await pool.run('copy', `${EACH_LINE} --confidence 99`)
    expect(await machines.output('cat out/1*')).toBe(await machines.output('cat numbers.txt'))
    expect(job.executions).toBeLessThan(2 * 16)
    const { reputation, unfair } = (await accounts())[0] ?? {}
    expect(reputation).toMatchObject({ forged: 0, missingDraws: 0, unexplained: 0 })
    expect(reputation?.fairDraws).toBeGreaterThan(0)
    expect(unfair).toBeUndefined()
  })

  it('are paid for a harmless difference once the ended job has a rule for it', async () => {
    await pool.writeApp('round', 'echo 1.0000000${CPU_LEVEL:-0} >"$TASK_RESULTS_DIR/$CHUNK_NUMBER.txt"')
    await machines.output('seq 30 >numbers.txt')
    const earnings = async () => (await pool.earnings())[pool.names.indexOf(OLD_CPU)]
    const before = await earnings()
    const job = await pool.run('round', EACH_LINE)
    expect(job.warnings).toContainEqual(expect.stringContaining(`job update ${job.id}`))
    expect(await earnings()).toBe(before)
    await machines.output(`nightshift job update ${job.id} --compare '{"*.txt":{"tolerance":1e-6}}'`)
    await expect.poll(earnings, PATIENCE).toBeGreaterThan(before ?? NaN)
    expect(Number((await lastJob()).cost)).toBeGreaterThan(Number(job.cost))
  })
})
