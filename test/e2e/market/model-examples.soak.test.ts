import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'
import { runWithForger } from './mixed-pool.ts'

const CHUNKS = 12
const WAIT_MS = 600_000
const TEXTS = `grep . /usr/share/common-licenses/GPL-3 | tr -d '",' | head -n ${CHUNKS}`
const media = (source: string, extension: string): string =>
  `mkdir input; for i in $(seq ${CHUNKS}); do ffmpeg -v error -f lavfi -i ${source} input/$i.${extension}; done`
const PICTURES = media('testsrc2=s=160x120,hue=h=$((i * 30)) -frames 1', 'png')
const EXAMPLES = [
  ['feature-extraction', `${TEXTS} >input`, 'count'],
  ['language-model', `${TEXTS} | nl -w1 >input`, 'count'],
  ['anonymisation', `(echo id,text; ${TEXTS} | nl -w1 -s,) >input`, 'count'],
  ['image-classification', PICTURES, 'n'],
  ['object-detection', PICTURES, 'n'],
  ['transcription', media('sine=$((i * 110)):d=1', 'wav'), 'n']
]
const FORGERY = `def forge():
    handle_chunk()
    for folder, _, names in os.walk(os.environ["TASK_RESULTS_DIR"]):
        for name in names:
            with open(os.path.join(folder, name), "a") as file:
                file.write("forged")

print("set up", flush=True)
serve(forge)`
const hasNetworks = (await whyNoNetworks()) === undefined

// text-generation has a checker, and is in sampled-examples
describe.runIf(hasNetworks)('on volunteers without root, beside a forger', { timeout: 1_800_000 }, () => {
  let machines: UserMachines
  let pool: VolunteerPool
  beforeEach(async () => {
    machines = await UserMachines.make()
    pool = await VolunteerPool.start(machines)
    await pool.add(['native', 'native', 'native'])
  }, WAIT_MS)
  afterEach(async () => await machines.close())

  const onEach = async (line: string): Promise<void> => {
    for (const on of pool.names) await machines.output(line, { on })
  }
  const untilFetched = async (id: string, share: number): Promise<void> =>
    await until(async () => {
      const { downloads = [] } = await pool.json<JobView>(`job describe ${id}`)
      return downloads.some(({ what, bytes, total }) => what.includes('the asset /models') && bytes > share * total)
    }, WAIT_MS)

  it.each(EXAMPLES)('%s gets its model through a kill of each side, and runs warm', async (app, makeInput, count) => {
    await pool.install(`examples/${app}`)
    await machines.output(`${makeInput}; sed -i 's/^serve(/print("set up", flush=True)\\n&/' ${app}/app/main.py`)
    const options = `--input input --param partitioner.${count}=1`
    const start = async (): Promise<string> => {
      await onEach('nightshift config set downloadMbit 48')
      let id = ''
      await until(async () => (id = (await pool.json<{ jobs: JobView[] }>('job list')).jobs[0]?.id ?? '') !== '')
      return id
    }
    const interrupt = async (): Promise<void> => {
      const id = await start()
      await untilFetched(id, 0.1)
      await machines.kill('worker')
      await onEach('PATH=$HOME/cpu:$PATH nightshift lend')
      await untilFetched(id, 0.1)
      await machines.kill('coordinator')
      await onEach('nightshift config set downloadMbit null')
      machines.start('exec nightshift coordinator >>coordinator.log 2>&1')
    }
    const forgery = ['main.py', 'print("set up", flush=True)\nserve(handle_chunk)', FORGERY] as const
    const [job] = await Promise.all([runWithForger(pool, app, options, forgery), interrupt()])

    expect(job).toMatchObject({ state: 'COMPLETED', chunks: { done: CHUNKS } })
    expect(Object.keys(job.assets ?? {})).toEqual(['image.models'])
    expect((await machines.run('grep -r forged out')).code).toBe(1)
    // each chunk has run at least twice
    expect((await machines.output(`nightshift job logs ${job.id}`)).match(/set up$/gm)?.length).toBeLessThan(CHUNKS)
  })
})
