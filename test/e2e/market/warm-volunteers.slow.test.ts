import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'
import { FORGER } from './mixed-pool.ts'

const MANUAL = await readFile(new URL('../../../docs/warm-apps.md', import.meta.url), 'utf8')
const LINES = '--partitioner lines --param partitioner.count=1'
const LOOP = /```sh\n(.*?)```/s.exec(MANUAL)?.[1] ?? ''

/** The manual's loop. `n` counts the chunks of its process. */
function appWith(result: string): string {
  const handler = `handle() { n=$((n + 1)); echo "$(cat "$TASK_DIR/data.bin") ${result}" >"$TASK_RESULTS_DIR/out"; }`
  return LOOP.replace(/^handle\(\).*/m, () => `sleep 1\n${handler}`)
}

describe.runIf((await whyNoNetworks()) === undefined)('a warm app on volunteers', () => {
  let pool: VolunteerPool
  beforeAll(async () => {
    pool = await VolunteerPool.start(await UserMachines.make())
    await pool.add(['native', 'native', 'native'])
    await pool.importBusybox()
  })
  afterAll(async () => await pool.machines.close())

  /** Runs a job, and checks that each result is that of a process's first chunk. */
  async function run(name: string, result: string, chunks: number): Promise<JobView> {
    await pool.writeApp(name, appWith(result))
    await pool.machines.output(`seq ${chunks} >numbers
      sed -i 's/"container"/"warm": true, &/' ${name}/manifest.json`)
    const job = await pool.run(name, `--input numbers ${LINES} --assembler concat --param assembler.output=all`)
    const expected = Array.from({ length: chunks }, (_, i) => `${i + 1} 1\n`).join('')
    expect(await readFile(pool.machines.path('out/all'), 'utf8')).toBe(expected)
    await pool.machines.output(`nightshift job get ${job.id} --out ${name}-done
      nightshift receipt verify ${name}-done/receipt.json`)
    return job
  }

  async function runsOf({ id }: JobView): Promise<readonly Run[]> {
    return (await pool.json<{ tasks: Run[] }>(`job tasks ${id} --limit 1000`)).tasks
  }

  it('gives the cold results if it keeps state, and no volunteer loses by that', async () => {
    const job = await run('stateful', '$n', 12)
    const volunteers = await pool.workers()
    const runs = (await runsOf(job)).filter(({ worker }) => volunteers.some(({ peer }) => peer === worker))
    const warm = runs.filter(({ usage }) => usage?.after !== undefined)
    expect(warm.length).toBeGreaterThan(0)
    expect(warm.filter(({ price }) => Number(price) === 0)).toEqual([])
    expect(runs.filter(({ state }) => state === 'REJECTED')).toEqual([])
    expect(volunteers.map(({ strikes }) => strikes)).toEqual([0, 0, 0])
    expect(job.verification.suspect).toBe(false)
  })

  it('is checked by the coordinator while long runs of another job fill its cores', async () => {
    await pool.writeApp('long', 'sleep 3000')
    const { id } = JSON.parse(
      await pool.machines.output(`seq 200 >many
      NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/long nightshift job run --app ./long --input many ${LINES} --trust local \\
        --task-timeout 3600 --detach --output json`)
    ) as JobView
    await until(async () => (await pool.json<JobView>(`job describe ${id}`)).referenceRuns > 0)
    expect((await run('short', '1', 3)).referenceRuns).toBeGreaterThan(0)
    await pool.json(`job abort ${id}`)
  })

  it('is set up once for each slot, also beside a forger', async () => {
    const forged = join(pool.forgeriesOf(FORGER), 'main.sh')
    // its first result in each process is right
    await writeFile(forged, appWith('$n'), { mode: 0o755 })
    const job = await run('stateless', '1', 40).finally(async () => await rm(forged))
    const runs = await runsOf(job)
    const volunteers = await pool.workers()
    expect(volunteers.filter(({ strikes }) => strikes > 0).map(({ name }) => name)).toEqual([FORGER])
    for (const { peer, slots } of volunteers.filter(({ name }) => name !== FORGER)) {
      const own = runs.filter(({ worker, usage }) => worker === peer && usage !== undefined)
      const cold = own.filter(({ usage }) => usage?.after === undefined)
      expect(own.length).toBeGreaterThan(2 * slots)
      expect(cold.length).toBeLessThanOrEqual(slots)
    }
  })
})

interface Run {
  readonly worker: string
  readonly state: string
  readonly price: string
  readonly usage?: { readonly after?: readonly number[] }
}
