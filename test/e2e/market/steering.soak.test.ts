import { randomUUID } from 'node:crypto'
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import type { AttemptView } from '../../../src/coordinator/access/chunks.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { until } from '../../support/command.ts'
import { UserMachines } from '../../support/user-machines.ts'

const MANIFEST = { name: 'wait', version: '1.0', platform: 'python-wasm', ignores_position: true }
const APP = `import os, time
name, seconds = open(os.environ["TASK_DIR"] + "/data.bin").read().split()
time.sleep(float(seconds))
open(os.environ["TASK_RESULTS_DIR"] + "/row", "w").write(f"{name} {os.environ['CHUNK_SEED']} {os.environ['TASK_ID']}\\n")
`
const DATA = "--data 'the lab'"
const RUN =
  `nightshift job run ${DATA} --app ./wait --input 'my rows' --partitioner lines --param partitioner.count=1 ` +
  '--assembler concat --param assembler.output=rows --replicas 1 --estimate 0.3 --seed 7'
const VOLUNTEER = { on: 'desktop' } as const
const WAIT_MS = 180_000

let machines: UserMachines
beforeAll(async () => {
  machines = await UserMachines.make()
})
afterAll(async () => await machines.close())

const json = async <T>(command: string): Promise<T> =>
  JSON.parse(await machines.output(`${command} --output json`)) as T

/** Runs a command that ends with this exit code, and returns all that it has printed. */
async function shell(command: string, exitCode = 0): Promise<string> {
  const { code, stdout, stderr } = await machines.run(command)
  expect(code, `${command}\n${stdout}${stderr}`).toBe(exitCode)
  return stdout + stderr
}

/** The suggested command that begins like this, as a user would copy it. */
function suggested(text: string, start: string): string {
  return new RegExp(`nightshift ${start}[^"\\n]*`).exec(text)?.[0] ?? expect.fail(`no "${start}" in: ${text}`)
}

it('takes a paid job through every setback by its printed remedies, and repeats no accepted chunk', async () => {
  await mkdir(machines.path('wait/app'), { recursive: true })
  await writeFile(machines.path('wait/manifest.json'), JSON.stringify(MANIFEST))
  await writeFile(machines.path('wait/app/main.py'), APP)
  await machines.output(`{ seq -f 'row%g 0.3' 18; echo slow 4; echo bad x; } >'my rows'`)
  const invitation = (await machines.output(`nightshift invite ${DATA}`)).trim()
  await machines.output(`nightshift config set profile always; nightshift lend ${invitation}`, VOLUNTEER)

  const id = (await machines.output(`${RUN} --budget 0.0008 --task-timeout 3 --id-only`)).trim()
  const describe = `nightshift job describe ${id} ${DATA}`
  const accepted = new Map<number, number>()
  const checkAccepted = async (): Promise<void> => {
    const { tasks } = await json<{ tasks: AttemptView[] }>(`nightshift job tasks ${id} ${DATA}`)
    for (const { chunk, epoch } of tasks) expect(epoch).toBeLessThanOrEqual(accepted.get(chunk) ?? Infinity)
    for (const { chunk, epoch, result } of tasks) if (result !== undefined) accepted.set(chunk, epoch)
  }

  // the budget ends
  await until(async () => (await json<JobView>(describe)).reason?.code === 'BUDGET_EXHAUSTED', WAIT_MS)
  const raiseBudget = suggested(await shell(describe), 'job update')
  await checkAccepted()
  expect(accepted.size).toBeGreaterThan(0)
  await shell(suggested(await shell(`nightshift job get ${id} ${DATA}`, 1), 'job get'))
  const partial = (await readFile(machines.path(`job-${id}/partial/rows`), 'utf8')).trim().split('\n')
  expect(partial).toHaveLength(accepted.size)

  // a pause and a higher budget both outlast a kill
  const resume = suggested(await shell(`nightshift job pause ${id} ${DATA}`), 'job resume')
  const { executions } = await json<JobView>(describe)
  await shell(raiseBudget)
  await machines.kill('coordinator')
  await shell(`nightshift invite ${DATA}`)
  await until(
    async () => /\d\s+BYC\s+connected/.test(await machines.output('nightshift lend list', VOLUNTEER)),
    WAIT_MS
  )
  expect(await json(describe)).toMatchObject({ state: 'STALLED', reason: { code: 'JOB_PAUSED' }, executions })
  // On a busy machine the chunks take longer, and would exhaust the suggested budget too.
  await shell(`nightshift job update ${id} ${DATA} --budget 1`)
  await shell(resume)

  // a chunk times out
  const timedOut = await shell(`nightshift job wait ${id} ${DATA} --timeout 200`, 3)
  await checkAccepted()

  // its retry is aborted while the volunteer is away, and then continued
  await machines.output('nightshift node pause 1h', VOLUNTEER)
  const retried = shell(suggested(timedOut, `job retry ${id} --task-timeout`), 3)
  await until(async () => (await json<JobView>(describe)).state === 'STALLED', WAIT_MS)
  const goOn = suggested(await shell(`nightshift job abort ${id} ${DATA}`), 'job retry')
  await retried
  await machines.output('nightshift node resume', VOLUNTEER)
  const badRow = await shell(goOn, 3)
  await checkAccepted()
  expect(accepted.size).toBe(19)
  expect(await shell(suggested(badRow, 'job logs'))).toContain('ValueError')
  expect(await shell(suggested(badRow, 'job get'))).toContain('missing chunks: 19')

  // the bad row is corrected, and another is inserted before all others
  await machines.output(`sed -i -e 's/bad x/good 0.3/' -e '1i first 0.3' 'my rows'`)
  const corrected = await shell(suggested(badRow, 'job run'))
  const second = await json<JobView>(suggested(corrected, 'job describe'))
  expect(second).toMatchObject({ executions: 2, reuse: { job: id, chunks: 19 } })
  const verify = suggested(await shell(suggested(corrected, 'job get')), 'receipt verify')
  expect(await shell(`${verify} --rerun 3 --seed 1 --app wait --input 'my rows'`)).toContain(`19 results of job ${id}`)

  await shell(`${RUN} --out clean`)
  const clean = await readFile(machines.path('clean/rows'), 'utf8')
  expect(await readFile(machines.path(`job-${second.id}/outputs/rows`), 'utf8')).toBe(clean)
  expect(clean.split('\n')).toEqual(expect.arrayContaining(partial))

  const first = await json<JobView>(describe)
  const actions = ['pause', 'update', 'update', 'resume', 'retry', 'abort', 'retry']
  expect(first.history?.map(({ action }) => action)).toEqual(actions)
  expect(Number(first.cost)).toBeGreaterThan(0)
  const receipt = suggested(await shell(`nightshift job get ${id} ${DATA}`, 3), 'receipt verify')
  expect(await shell(receipt)).toContain('taskTimeout 3 → 60')
})

it('holds back the commands of a paused map, also across a kill of the coordinator', async () => {
  await machines.kill()
  await machines.up()
  const gate = `/dev/shm/nightshift-test-${randomUUID()}`
  onTestFinished(async () => await rm(gate, { force: true }))
  // A command gets a private view of the directories that its line names.
  await writeFile(machines.path('gate.sh'), `until [ $1 = 1 -o -e ${gate} ]; do sleep .2; done`)
  const started = await shell(`nightshift map --detach -j1 'sh gate.sh {}; sleep 1; echo {} >out-{}' ::: $(seq 12)`)
  const [id = ''] = /j-[a-z2-7]{16}/.exec(started) ?? []
  const status = async (): Promise<JobView> => await json(`nightshift job describe ${id}`)
  await until(async () => (await machines.run('test -e out-1')).code === 0, WAIT_MS)
  const resume = suggested(await shell(`nightshift job pause ${id}`), 'job resume')
  await writeFile(gate, '')
  await until(async () => (await status()).chunks.active === 0, WAIT_MS)
  const { done } = (await status()).chunks
  await machines.kill('coordinator')
  await machines.up()
  await shell("nightshift map 'sleep {}' ::: 3")
  expect(await status()).toMatchObject({ state: 'STALLED', isPaused: true, chunks: { done, active: 0 } })
  const partial = await json<{ files: unknown[] }>(`nightshift job get ${id} --partial`)
  expect(partial).toMatchObject({ missing: [[done + 1, 12]], files: { length: done } })
  await shell(`${resume} && nightshift job wait ${id}`)
  expect(await machines.output('cat out-* | wc -l')).toBe('12\n')
})
