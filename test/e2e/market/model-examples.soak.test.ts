import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'
import { runWithForger } from './mixed-pool.ts'

const CHUNKS = 8
const WAIT_MS = 600_000
const TEXTS = `grep . /usr/share/common-licenses/GPL-3 | tr -d '",' | head -n ${CHUNKS}`
const media = (source: string, extension: string): string =>
  `mkdir input; for i in $(seq ${CHUNKS}); do ffmpeg -v error -f lavfi -i ${source} input/$i.${extension}; done`
const PICTURES = media('testsrc2=s=160x120,hue=h=$((i * 30)) -frames 1', 'png')
const EXAMPLES = [
  ['feature-extraction', `${TEXTS} >input`, 'count'],
  ['language-model', `${TEXTS} | nl -w1 >input`, 'count'],
  ['anonymisation', `mkdir input; (echo id,text; ${TEXTS} | nl -w1 -s,) >input/rows.csv`, 'count'],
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
  const untilFetching = async (id: string): Promise<void> =>
    await until(async () => {
      const { downloads = [] } = await pool.json<JobView>(`job describe ${id}`)
      return downloads.some(({ what, bytes, total }) => what.includes('the asset /models') && bytes > total / 10)
    }, WAIT_MS)

  it.each(EXAMPLES)('%s gets its model through a kill of each side, and runs warm', async (app, makeInput, count) => {
    await pool.install(`examples/${app}`)
    await machines.output(`${makeInput}; sed -i 's/^serve(/print("set up", flush=True)\\n&/' ${app}/app/main.py`)
    const options = `--input input --param partitioner.${count}=1`
    await onEach('nightshift config set downloadMbit 48')
    const submit = `nightshift job run --app ./${app} ${options} --replicas 3 --detach --output json`
    const { id } = JSON.parse(await machines.output(`NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${app} ${submit}`)) as JobView
    await untilFetching(id)
    await machines.kill('worker')
    await onEach('PATH=$HOME/cpu:$PATH nightshift lend')
    await untilFetching(id)
    await machines.kill('coordinator')
    await onEach('nightshift config set downloadMbit null')
    machines.start('exec nightshift coordinator >>coordinator.log 2>&1')
    await until(async () => (await machines.run('nightshift node list')).code === 0)
    await machines.output(`nightshift job wait ${id} --out honest`)
    expect(await pool.json(`job describe ${id}`)).toMatchObject({ strikes: 0, assets: { 'image.models': {} } })
    // of 24 runs on volunteers; the coordinator's checks are cold on purpose
    const loads = await machines.output(`nightshift job logs ${id} | grep -v ' coordinator ' | grep -c 'set up$'`)
    expect(Number(loads)).toBeLessThan(CHUNKS)

    await runWithForger(pool, app, options, ['main.py', 'serve(handle_chunk)', FORGERY])
    await machines.output('diff -r --exclude=.nightshift-result.json honest out')
  })
})
