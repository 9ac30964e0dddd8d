import { cp, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import { checkResult } from '../../../src/sdk/examples/check.ts'
import { endOf, until } from '../../support/command.ts'
import { installRequirements } from '../../support/python.ts'
import { ROOT } from '../../upgrade/releases.ts'
import { lend, peerOf, prependToRunner, stop } from './browser.ts'
import { canBrowse, WebLab } from './lab.ts'

const EXAMPLE = join(ROOT, 'examples/tuning')
const TRIALS = 40
const PATIENCE = { timeout: 600_000, interval: 500 }

/** Claims a better loss than it has found. */
const FORGERY = `{
  const { postMessage } = MessagePort.prototype
  MessagePort.prototype.postMessage = function (message) {
    const at = String.fromCharCode(...(message.bytes ?? []).slice(0, 4096)).search(/[01]\\.\\d{8,}\\n/)
    if (at >= 0) message.bytes.set([48, 46, 49], at)
    postMessage.call(this, message)
  }
}`

interface State {
  readonly trials: readonly { readonly loss?: number }[]
  readonly revoked: readonly number[]
}

describe.runIf(await canBrowse('chromium'))('the tuning example', () => {
  let lab: WebLab

  beforeAll(async () => {
    lab = await WebLab.start()
    await cp(EXAMPLE, lab.machines.path('given/tuning'), { recursive: true })
    await installRequirements(join(EXAMPLE, 'lab/requirements.txt'), lab.machines.path('packages'))
    await lab.machines.output('cp -r given/tuning .')
  }, 600_000)
  afterAll(async () => await lab.close())

  it('runs in tabs and on Linux, through a cheat, a revocation, and kills of the script and the coordinator', async () => {
    const { machines } = lab
    const [honest, cheat] = [await lab.addBrowser('chromium'), await lab.addBrowser('chromium')]
    const [honestTab, cheatTab] = [await honest.open(lab.link), await cheat.open(lab.link)]
    await lend(cheatTab)
    await stop(cheatTab)
    await prependToRunner(cheatTab, 'python-runner.js', FORGERY)
    await Promise.all([lend(honestTab), lend(cheatTab), lab.addVolunteer()])
    const script = `PYTHONPATH=packages:../program/python/src exec ${machines.python} -B tuning/lab/main.py tuning out --trials ${TRIALS} --epochs 5`
    const state = async (): Promise<State> =>
      JSON.parse(await readFile(machines.path('out/trials.json'), 'utf8').catch(() => '{"trials":[]}')) as State
    const told = async (): Promise<number> => (await state()).trials.filter(({ loss }) => loss !== undefined).length

    const first = machines.start(script)
    await expect.poll(told, PATIENCE).toBeGreaterThan(4)
    first.kill('SIGKILL')
    const second = endOf(machines.start(script))
    await expect.poll(told, PATIENCE).toBeGreaterThan(8)
    await machines.kill('coordinator')
    machines.start('exec nightshift coordinator --no-dht --no-mdns --no-containers >>coordinator.log 2>&1')
    await until(async () => (await machines.run('nightshift node list')).code === 0)
    await expect.poll(told, PATIENCE).toBeGreaterThan(24)
    const [{ id }] = (await lab.json<{ jobs: [JobView] }>('job list')).jobs
    await machines.output(`nightshift job update ${id} --distrust ${await peerOf(honestTab)}`)
    expect(await second).toMatchObject({ code: 0 })

    const { checks } = await checkResult(EXAMPLE, { dir: EXAMPLE, out: machines.path('out') })
    expect(checks).toMatchObject([{ holds: true }])
    expect((await state()).trials).toHaveLength(TRIALS)
    expect((await state()).revoked.length).toBeGreaterThan(0)
    expect(await lab.json(`job describe ${id}`)).toMatchObject({ chunks: { total: TRIALS, done: TRIALS } })
    const cheater = await peerOf(cheatTab)
    const others = (await lab.workers()).filter(({ peer }) => peer !== cheater)
    expect(others.map(({ accepted, strikes }) => [accepted > 0, strikes])).toEqual([
      [true, 0],
      [true, 0]
    ])
    expect((await lab.json<JobView>(`job describe ${id}`)).disputes).toBeGreaterThan(0)
  }, 1_800_000)
})
