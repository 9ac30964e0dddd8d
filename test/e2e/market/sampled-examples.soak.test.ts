import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import { checkResult } from '../../../src/sdk/examples/check.ts'
import { endOf, until, type Ended } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { installRequirements } from '../../support/python.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'
import { exec, mainOf, ROOT } from '../../upgrade/releases.ts'

const TEST_MS = 3_600_000

type Accepted = Readonly<Record<string, { readonly checked: boolean }>>

describe.runIf((await whyNoNetworks()) === undefined)('on volunteers', { timeout: TEST_MS }, () => {
  let machines: UserMachines
  let pool: VolunteerPool
  beforeEach(async () => {
    machines = await UserMachines.make()
    pool = await VolunteerPool.start(machines, '--no-dht --no-mdns')
  }, 600_000)
  afterEach(async () => await machines.close())

  /** Makes a volunteer run the example with one text of its main.py replaced. */
  async function forge(volunteer: `host${number}`, example: string, text: string, forged: string): Promise<void> {
    const original = await readFile(join(ROOT, 'examples', example, 'app/main.py'), 'utf8')
    expect(original).toContain(text)
    await writeFile(join(pool.forgeriesOf(volunteer), 'main.py'), original.replace(text, forged))
  }

  async function stateIn<State>(file: string): Promise<Partial<State>> {
    return JSON.parse(await readFile(machines.path('out', file), 'utf8').catch(() => '{}')) as Partial<State>
  }

  /** Runs the lab's script to its end, through a kill of the script and then one of the coordinator. */
  async function runScript(example: string, options: string, accepted: () => Promise<number>): Promise<JobView> {
    const dir = join(ROOT, 'examples', example)
    await installRequirements(join(dir, 'lab/requirements.txt'), machines.path('packages'))
    const script = `export PYTHONPATH=packages:../program/python/src NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${example}
      exec ${machines.python} -B ${example}/lab/main.py ${example} out ${options}`
    const untilProgress = async (ended: Promise<Ended>): Promise<void> => {
      const before = await accepted()
      let early: Ended | undefined
      void ended.then(end => (early = end))
      await until(async () => early !== undefined || (await accepted()) > before, 900_000)
      expect(early).toBeUndefined()
    }
    const first = machines.start(script)
    await untilProgress(endOf(first))
    first.kill('SIGKILL')
    const second = endOf(machines.start(script))
    await untilProgress(second)
    await machines.kill('coordinator')
    machines.start('exec nightshift coordinator --no-dht --no-mdns >>coordinator.log 2>&1')
    await until(async () => (await machines.run('nightshift node list')).code === 0)
    const { code, stderr } = await second
    expect(code, stderr).toBe(0)
    // a further run finds the work done
    await machines.output(script)

    const { checks } = await checkResult(dir, { dir, out: machines.path('out') })
    expect(checks).toMatchObject([{ holds: true }, { holds: true }])
    const { jobs } = await pool.json<{ jobs: JobView[] }>('job list')
    expect(jobs).toHaveLength(1)
    await machines.output(`nightshift job get ${jobs[0]?.id} --out done; nightshift receipt verify done/receipt.json`)
    return await pool.json<JobView>(`job describe ${jobs[0]?.id}`)
  }

  async function volunteers() {
    return (await pool.workers()).toSorted((a, b) => (a.name ?? '').localeCompare(b.name ?? ''))
  }

  it('chess-match refuses false results without a strike, and its statistics expose legal but biased games', async () => {
    await pool.add(['native', 'native', 'native', 'native'])
    await pool.install('examples/chess-match')
    await forge('host1', 'chess-match', 'PAIR[name]', 'PAIR["base" if name == "test" else "test"]')
    await forge('host2', 'chess-match', 'to_pgn(boards)', 'to_pgn(boards).replace("0-1", "1-0") + "won"')
    const state = async () => await stateIn<{ pairs: Accepted; distrusted: string[] }>('match.json')
    const pairs = async () => Object.values((await state()).pairs ?? {})

    // Each honest volunteer is a newcomer for 20 pairs, and half of its next ones are still checked.
    const job = await runScript('chess-match', '--min-pairs 100 --seconds 0.2', async () => (await pairs()).length)
    expect(job).toMatchObject({ state: 'COMPLETED', strikes: 0, verification: { plausibleOnly: true } })
    expect(job.verification.achieved).toBeUndefined()
    expect(job.verification.checks.revoked).toBeGreaterThan(0)
    const [biased, liar, ...honest] = await volunteers()
    expect((await state()).distrusted).toEqual([biased?.peer])
    expect(liar?.accepted).toBe(0)
    expect(honest.map(({ accepted }) => accepted > 0)).toEqual([true, true])
    expect((await pairs()).map(({ checked }) => checked)).toContain(false)
  })

  it('text-generation strikes a volunteer that ignores the seed, and pays the others', async () => {
    await pool.add(['native', 'native', 'haswell'])
    await pool.install('examples/text-generation')
    await forge(
      'host1',
      'text-generation',
      'generate(model, request)',
      'generate(model, type(request)(request.prompt, 99))'
    )
    const chunks = async () => Object.keys((await stateIn<{ chunks: Accepted }>('texts.json')).chunks ?? {}).length

    const job = await runScript('text-generation', '--chunks 8', chunks)
    expect(job).toMatchObject({ state: 'COMPLETED', chunks: { total: 8, done: 8 } })
    expect((await volunteers()).map(({ accepted, strikes }) => [accepted > 0, strikes > 0])).toEqual([
      [false, true],
      [true, false],
      [true, false]
    ])
  })
})

it("text-generation's checker passes honest variants and refuses every cheat", { timeout: TEST_MS }, async () => {
  const dir = join(ROOT, 'examples/text-generation')
  const options = ['--input', join(dir, 'calibration.jsonl'), '--param', 'calibrate=true', '--memory', '2000']
  const { stdout } = await exec(process.execPath, [mainOf(ROOT), 'app', 'test', dir, ...options, '--timeout', '3000'], {
    env: { ...process.env, NIGHTSHIFT_TRUSTED_FOLDERS: dir }
  })
  const passed = (kind: string): string[] =>
    [...stdout.matchAll(/^(\w+): .* passes (\d+) of 8 /gm)].flatMap(([, its, count = '']) =>
      its === kind ? count : []
    )
  expect(passed('honest')).toEqual(['8', '8', '8'])
  expect(passed('cheat')).toEqual(['0', '0', '0', '0', '0'])
})
