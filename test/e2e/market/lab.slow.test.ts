import { cp, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { AttemptView } from '../../../src/coordinator/access/chunks.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { cacheDirectory } from '../../../src/util/paths.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { followTranscript } from '../../support/transcript.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'
import { exec, mainOf, ROOT } from '../../upgrade/releases.ts'

const hasNetworks = (await whyNoNetworks()) === undefined

/** The lab reaches no registry, so its cache gets the layers of an app with the page's requirements. */
async function fillImageCache(machines: UserMachines): Promise<void> {
  const [app, cache] = [join(ROOT, 'test/support/ensemble'), join(cacheDirectory(), 'lab-test')]
  const env = { ...process.env, NIGHTSHIFT_TRUSTED_FOLDERS: app, NIGHTSHIFT_CACHE: cache }
  await exec(process.execPath, [mainOf(ROOT), 'image', 'build', app, '--out', machines.path('../image.tar')], { env })
  await cp(join(cache, 'images'), machines.path('.cache/nightshift/images'), { recursive: true })
  await exec('chown', ['-R', '--reference', machines.path(), machines.path('.cache')])
}

describe.runIf(hasNetworks && process.arch === 'x64')('a lab whose volunteers have different CPUs', () => {
  let machines: UserMachines
  let pool: VolunteerPool
  beforeAll(async () => {
    machines = await UserMachines.make()
    await fillImageCache(machines)
    pool = await VolunteerPool.start(machines)
    await pool.add(['native', 'nehalem', 'nehalem'])
  })
  afterAll(async () => await machines.close())

  it('gets what docs/lab.md shows', async () => {
    const page = await readFile(join(ROOT, 'docs/lab.md'), 'utf8')
    await writeFile(machines.path('simulate.py'), /^```python\n(.*?)^```/ms.exec(page)?.[1] ?? '')
    const { printed } = await followTranscript(machines, page, {
      prompts: { lab: 'laptop' },
      placeholders: { INVITATION: 'nsinvite_\\w+', JOB: 'j-\\w+', RERUN: 'j-\\w+' }
    })
    const rerun = await pool.json<JobView>(`job describe ${printed['RERUN']}`)
    expect(rerun).toMatchObject({ state: 'COMPLETED', chunks: { done: 12 }, reuse: { chunks: 11 } })
    expect(rerun.verification.coverage).toMatchObject({ unverified: 0 })
    expect((await pool.workers()).map(({ strikes }) => strikes)).toEqual([0, 0, 0])
  })

  it('accepts the rounding of every volunteer with map --tolerance', async () => {
    await pool.install('test/support/ensemble')
    // Only the older CPU has this variable.
    const line = 'echo {}.00${CPU_LEVEL:-0}00 | tee {}.csv'
    const output = await machines.output(`mkdir rounding; cd rounding
      seq 9 | timeout 600 nightshift map --image localhost/ensemble:1 --trust open --tolerance 0.01 --chunk 1 '${line}'
      cat ?.csv`)
    expect(output.replaceAll(/\.00[02]00\n/g, '')).toBe('123456789'.repeat(2))
    const [job] = (await pool.json<{ jobs: JobView[] }>('job list')).jobs
    const { strikes, verification } = await pool.json<JobView>(`job describe ${job?.id}`)
    expect([strikes, verification.differences ?? []]).toEqual([0, []])
    const { tasks } = await pool.json<{ tasks: AttemptView[] }>(`job tasks ${job?.id}`)
    const older = (await pool.workers()).find(({ name }) => name === 'host3')
    expect(tasks).toContainEqual(expect.objectContaining({ worker: older?.peer, state: 'SETTLED' }))
  })
})
