import { expect, it, onTestFailed, onTestFinished } from 'vitest'
import { BucketRig, canRun, runsOf } from './rig.ts'
import { isProbe, type SeenRequest } from './s3-proxy.ts'

const COUNT = 4

it.runIf(canRun('minio'))('completes a direct job that is killed while it stages and while it delivers', async () => {
  const rig = await BucketRig.start('minio')
  onTestFinished(async () => await rig.close())
  onTestFailed(() => console.error(rig.logs().slice(-6000)))
  await rig.startCoordinator()
  await Promise.all([rig.startWorker('own'), rig.fill('in', COUNT), rig.fill('out', 1, 10)])
  const [inputs, others] = [await rig.objects('in'), await rig.objects('out')]

  /** Stalls matching requests. Resolves when `count` have arrived. */
  const stall = async (matches: (seen: SeenRequest) => boolean, count = 1): Promise<void> =>
    await new Promise(reached => {
      rig.proxy.intercept = async seen => {
        if (isProbe(seen) || !matches(seen)) return
        if (--count === 0) reached()
        await new Promise(() => {})
      }
    })

  // once every chunk has run, since a kill can lose a lease that no worker has seen yet
  const staging = stall(({ method, path }) => method === 'HEAD' && path.includes('staging'), COUNT)
  const id = await rig.submit('in', 'out', 'proxy', '--direct')
  await staging
  await rig.coordinator.stop('SIGKILL')
  const delivering = stall(({ path }) => path.endsWith('out_2.bin'))
  await rig.startCoordinator()
  await delivering
  await expect.poll(async () => await rig.objects('out')).toHaveProperty(['out_0.bin'])
  await rig.coordinator.stop('SIGKILL')
  rig.proxy.reset()
  await rig.startCoordinator()

  const job = await rig.ended(id)
  expect(job).toMatchObject({ state: 'COMPLETED', direct: {}, strikes: 0 })
  expect(runsOf(job)).toBe(COUNT)
  expect(job.warnings).toEqual([])
  expect(await rig.objects('out')).toEqual({ ...others, ...(await rig.expected('in')) })
  expect(await rig.objects('in')).toEqual(inputs)
})
