import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'
import { expectHonestDifferences, pardonForger, runWithForger } from './mixed-pool.ts'
import { whyNoNetworks } from '../../support/netns.ts'

const hasNetworks = (await whyNoNetworks()) === undefined

describe.runIf(hasNetworks)('on volunteers whose CPUs differ', { timeout: 1_800_000 }, () => {
  let machines: UserMachines
  let pool: VolunteerPool
  beforeAll(async () => {
    machines = await UserMachines.make()
    pool = await VolunteerPool.start(machines)
    await pool.add(['native', 'native', 'haswell', 'nehalem'])
  }, 600_000)
  afterAll(async () => await machines.close())

  it('video pays the honest ones, and catches one that changes a single frame', async () => {
    await pool.install('examples/video')
    await pool.trapLibrary('examples/video', 'libx264.so')
    // x264 gives the same bytes from SSSE3 on
    await pool.setCpu('host4', 'sse2')
    await machines.output(`mkdir videos
      for i in $(seq 8); do
        ffmpeg -v error -f lavfi -i testsrc2=s=480x360:d=1,hue=h=$((i * 40)) -f lavfi -i sine=$((i * 110)):d=1 \\
          -preset ultrafast videos/$i.mp4
      done`)
    const box = "drawbox=100:100:40:40:white:fill:enable='eq(n,13)',scale=-2"
    const job = await runWithForger(pool, 'video', '--input videos', ['main.sh', 'scale=-2', box])
    expect(job.verification.differences?.map(({ largest }) => largest?.place).join()).toMatch(/frame 14\b/)
    await pardonForger(pool)
    // Only one host differs, which could be a forger, so the remedy need not propose a rule.
    await expectHonestDifferences(pool, 'video', '--input videos', /nightshift job (update|retry) /)
  })

  it('feature-extraction pays the honest ones, and catches one that changes a single value', async () => {
    await pool.install('examples/feature-extraction')
    await pool.trapLibrary('examples/feature-extraction', 'onnxruntime_pybind11_state')
    // two hosts must differ for a rule to be proposed, and a native CPU may be no newer than Haswell
    for (const host of ['host3', 'host4'] as const) await pool.setCpu(host, 'nehalem')
    await machines.output('grep . /usr/share/common-licenses/GPL-3 | head -n 400 >texts.txt')
    const options = '--input texts.txt --param partitioner.count=20'
    const result = 'sums / np.linalg.norm(sums, axis=1, keepdims=True)'
    const forged = `${result} + 0.01 * (np.arange(sums.size) == 1000).reshape(sums.shape)`
    await runWithForger(pool, 'feature-extraction', options, ['main.py', result, forged])
    await machines.output('jq -r .text out/vectors.jsonl | cmp - texts.txt')
    await pardonForger(pool)
    await expectHonestDifferences(pool, 'feature-extraction', options, /--tolerance|--determinism|--compare/)
  })
})
