import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { JobView } from '../../src/model/job-view.ts'
import type { WorkerStatus } from '../../src/worker/reports.ts'
import { UserMachines } from '../support/user-machines.ts'
import { builtRelease, exec, LAST_RELEASE } from './releases.ts'

const VOLUNTEERS = ['host1', 'host2'] as const
type Host = 'laptop' | (typeof VOLUNTEERS)[number]
const CHUNKS = 24
const PATIENCE = { timeout: 600_000, interval: 1000 }
const APP = `import os, time
n = int(open(os.environ["TASK_DIR"] + "/data.bin").read())
time.sleep(2)
open(os.environ["TASK_RESULTS_DIR"] + "/out.txt", "w").write(f"{n * n}\\n")`

let machines: UserMachines
let released: string
const upgraded = new Set<Host>()

beforeAll(async () => {
  machines = await UserMachines.make()
  for (const name of VOLUNTEERS) await machines.addMachine(name)
  const [release, copy] = [await builtRelease(LAST_RELEASE.commit), machines.path('..', 'release')]
  released = join(copy, 'bin')
  await mkdir(released, { recursive: true })
  const install = `cp -a "$0/dist" "$0/package.json" .; chmod +x dist/cli/main.js
    ln -s ../program/node_modules; ln -s ../dist/cli/main.js bin/nightshift`
  await exec('sh', ['-ec', install, release], { cwd: copy })
})
afterAll(async () => await machines.close())

const withInstalled = (on: Host, script: string): string =>
  upgraded.has(on) ? script : `PATH=${released}:$PATH\n${script}`
const sh = async (on: Host, script: string): Promise<string> => await machines.output(withInstalled(on, script), { on })
const json = async <T>(on: Host, line: string): Promise<T> =>
  JSON.parse(await sh(on, `nightshift ${line} --output json`)) as T
const status = async (on: Host) => await json<WorkerStatus>(on, 'status --data ~/.local/share/nightshift/worker')
const logOf = async (on: Host): Promise<string> =>
  await sh(on, 'find .local -name "*.log" -path "*nightshift*" ! -path "*/state/*" -exec cat {} +')

it('a lab and two volunteers upgrade in the middle of a job, in any order, and lose nothing', async () => {
  const { invitation } = await json<{ invitation: string }>('laptop', 'invite')
  for (const on of VOLUNTEERS)
    await sh(on, `nightshift config set profile always nice 0; nightshift lend ${invitation} --name ${on}`)
  await sh('laptop', `mkdir -p square/app; seq ${CHUNKS} >numbers.txt`)
  const manifest = { name: 'square', version: '1.0', entrypoint: 'main.py', platform: 'python-wasm' }
  await writeFile(machines.path('square/manifest.json'), JSON.stringify(manifest))
  await writeFile(machines.path('square/app/main.py'), APP)
  const options = '--partitioner lines --param partitioner.count=1 --assembler concat --replicas 2'
  const { id } = await json<JobView>('laptop', `job run --app ./square ${options} --input numbers.txt --detach`)
  const job = async () => await json<JobView>('laptop', `job describe ${id}`)
  await expect.poll(async () => (await job()).chunks.done, PATIENCE).toBeGreaterThan(2)

  // A current worker meets the released coordinator.
  upgraded.add('host1')
  await sh('host1', 'nightshift down')
  await machines.run('nightshift lend', { on: 'host1' })
  await expect.poll(async () => await logOf('host1'), PATIENCE).toContain('upgrade Nightshift on the peer')
  await expect.poll(async () => await logOf('laptop'), PATIENCE).toContain('upgrade Nightshift on this machine')
  const before = await job()
  expect(before.chunks.done).toBeLessThan(CHUNKS)

  // The current client meets it too. The other volunteer goes on, and holds results that nobody has paid yet.
  upgraded.add('laptop')
  const refused = await machines.run(`nightshift job describe ${id} --output json`)
  expect(JSON.parse(refused.stdout)).toMatchObject({ error: { code: 'NS_E_VERSION' } })
  await expect.poll(async () => Number((await status('host2')).pending), PATIENCE).toBeGreaterThan(0)

  // The released worker meets the current coordinator.
  await sh('laptop', 'nightshift down && nightshift invite')
  await expect.poll(async () => await logOf('host2'), PATIENCE).toContain('upgrade Nightshift on this machine')
  const held = await status('host2')
  upgraded.add('host2')
  await sh('host2', 'nightshift down && nightshift lend')

  await expect.poll(async () => (await job()).state, PATIENCE).toBe('COMPLETED')
  await sh('laptop', `nightshift job get ${id} --out got; nightshift receipt verify got/receipt.json`)
  const squares = Array.from({ length: CHUNKS }, (_, i) => `${(i + 1) ** 2}\n`)
  expect(await sh('laptop', 'cat got/outputs/*')).toBe(squares.join(''))
  const { cost, strikes } = await job()
  expect(strikes).toBe(0)
  const earned = async (on: Host): Promise<number> => Number((await status(on)).total.earned)
  await expect
    .poll(async () => (await earned('host1')) + (await earned('host2')), PATIENCE)
    .toBeCloseTo(Number(cost), 7)
  for (const on of VOLUNTEERS) expect(await status(on)).toMatchObject({ pending: '0', today: { rejected: 0 } })
  expect(await earned('host2')).toBeGreaterThan(Number(held.total.earned))
  for (const on of ['laptop', ...VOLUNTEERS] as const) expect(await logOf(on)).not.toContain('"banned":true')
})
