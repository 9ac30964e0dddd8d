import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFailed } from 'vitest'
import { BucketRig, canRun, type Hashes, objectName } from './rig.ts'
import { isProbe, type SeenRequest } from './s3-proxy.ts'

const COUNT = 4
const isRead = ({ method, path }: SeenRequest): boolean => method === 'GET' && path.endsWith(objectName(2))
const isWrite = (seen: SeenRequest): boolean => seen.method === 'PUT' && !isProbe(seen) && !seen.path.includes('probe')

describe.runIf(canRun('minio'))('a bucket that is away', () => {
  let rig: BucketRig
  let expected: Hashes
  beforeAll(async () => {
    rig = await BucketRig.start('minio')
    await Promise.all([rig.startCoordinator(), rig.fill('in', COUNT)])
    expected = await rig.expected('in')
    await rig.startWorker('own')
  })
  afterAll(async () => await rig.close())
  beforeEach(() => {
    rig.proxy.reset()
    onTestFailed(() => console.error(rig.logs().slice(-6000)))
  })

  it.for([
    // longer than a worker waits for the coordinator's download
    ['a read of a direct job', isRead, ['--direct'], 30_000],
    ['a write of a direct job', isWrite, ['--direct'], 0],
    ['a download', isRead, ['--no-direct'], 0],
    ['a delivery', isWrite, ['--no-direct'], 0]
  ] as const)('is waited for, from %s on', async ([name, begins, args, moreMs]) => {
    let isAway = false
    let seen = 0
    rig.proxy.intercept = request => {
      // a direct job reads each object once for its hash
      if (begins(request) && ++seen > (moreMs > 0 ? 1 : 0)) isAway = true
      return isAway ? [503, 'ServiceUnavailable'] : undefined
    }
    const out = name.replaceAll(' ', '-')
    const id = await rig.submit('in', out, 'proxy', '--retries', '0', ...args)
    await rig.api.waitFor(id, job => job.reason?.code === 'STORAGE_UNAVAILABLE', 120_000)
    await sleep(moreMs)
    rig.proxy.reset()
    const job = await rig.ended(id)
    expect(job).toMatchObject({ state: 'COMPLETED', strikes: 0, chunks: { failed: 0 } })
    expect(job.reason).toBeUndefined()
    expect(await rig.objects(out)).toEqual(expected)
  })

  it('fails the job if it has never answered', async () => {
    rig.proxy.intercept = () => [503, 'ServiceUnavailable']
    const job = await rig.ended(await rig.submit('in', 'never', 'proxy'))
    expect(job).toMatchObject({ state: 'FAILED', executions: 0 })
  })

  it('is waited for only until the job times out', async () => {
    rig.proxy.intercept = request => (isRead(request) ? [503, 'ServiceUnavailable'] : undefined)
    const job = await rig.ended(await rig.submit('in', 'late', 'proxy', '--job-timeout', '15'))
    expect(job).toMatchObject({ state: 'FAILED', error: { code: 'NS_E_JOB_TIMEOUT' } })
  })
})
