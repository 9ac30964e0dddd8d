import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFailed } from 'vitest'
import type { JobView } from '../../src/model/job-view.ts'
import { MIB } from '../../src/model/units.ts'
import { BucketRig, canRun, type Hashes, objectName, runsOf } from './rig.ts'
import { isProbe, type SeenRequest } from './s3-proxy.ts'

const COUNT = 4
const isStaging = (seen: SeenRequest): boolean =>
  seen.method === 'PUT' && seen.path.includes('.nightshift-staging') && !isProbe(seen)

describe.runIf(canRun('minio'))('faults of a direct job', () => {
  let rig: BucketRig
  let expected: Hashes
  beforeAll(async () => {
    rig = await BucketRig.start('minio')
    await Promise.all([rig.startCoordinator(), rig.fill('in', COUNT)])
    expected = await rig.expected('in')
  })
  afterAll(async () => await rig.close())
  // a new process, since a worker avoids the bucket for a minute after a failure
  beforeEach(async () => {
    rig.proxy.reset()
    onTestFailed(() => console.error(rig.logs().slice(-6000)))
    await rig.stopWorkers()
    await rig.startWorker('own')
  })

  async function expectRight(id: string, out: string, hashes = expected): Promise<JobView> {
    const job = await rig.ended(id)
    expect(job.error).toBeUndefined()
    expect(job).toMatchObject({ state: 'COMPLETED', strikes: 0 })
    expect(await rig.objects(out)).toEqual(hashes)
    return job
  }

  /** Stalls matching requests. Resolves when the first arrives. */
  async function stall(matches: (seen: SeenRequest) => boolean): Promise<void> {
    await new Promise<void>(reached => {
      rig.proxy.intercept = async seen => {
        if (!matches(seen)) return
        reached()
        await new Promise(() => {})
      }
    })
  }

  it('goes through the coordinator when signed requests have expired', async () => {
    rig.proxy.intercept = seen => (seen.isSigned && !isProbe(seen) ? [403, 'AccessDenied'] : undefined)
    const job = await expectRight(await rig.submit('in', 'expired', 'proxy', '--direct'), 'expired')
    expect(runsOf(job)).toBe(COUNT)
  })

  it('believes the bucket, and not a worker, that a result was written', async () => {
    rig.proxy.intercept = seen => (seen.isSigned && isStaging(seen) ? [200, 'Lost'] : undefined)
    const job = await expectRight(await rig.submit('in', 'lost', 'proxy', '--direct'), 'lost')
    expect(runsOf(job)).toBe(COUNT)
  })

  it('follows no redirect of a signed request', async () => {
    const location = `http://127.0.0.1:9100/data/elsewhere`
    rig.proxy.intercept = seen => (seen.isSigned && !isProbe(seen) ? [307, 'Moved', { location }] : undefined)
    await expectRight(await rig.submit('in', 'moved', 'proxy', '--direct'), 'moved')
    expect(rig.proxy.seen.filter(({ path }) => path.includes('elsewhere'))).toEqual([])
  })

  it('waits for a bucket that throttles', async () => {
    const refused = new Set<string>()
    rig.proxy.intercept = seen => {
      const key = `${seen.method} ${seen.path} ${seen.isSigned}`
      return isProbe(seen) || refused.has(key) || !refused.add(key) ? undefined : [503, 'SlowDown']
    }
    const job = await expectRight(await rig.submit('in', 'throttled', 'proxy', '--direct'), 'throttled')
    expect(runsOf(job)).toBe(COUNT)
  })

  it('keeps accepted results while the destination is gone, also through a kill, and retries without running them', async () => {
    const allDone = Promise.withResolvers<void>()
    rig.proxy.intercept = async seen => {
      if (!isStaging(seen)) return undefined
      if (!seen.isSigned) await allDone.promise
      return [404, 'NoSuchBucket']
    }
    const id = await rig.submit('in', 'gone', 'proxy', '--direct')
    await rig.api.waitFor(id, job => job.chunks.done === COUNT, 60_000)
    allDone.resolve()
    expect(await rig.ended(id)).toMatchObject({
      state: 'FAILED',
      error: { code: 'NS_E_OUTPUT_UNWRITABLE' },
      strikes: 0
    })
    // the status can precede its write to disk, but the receipt cannot
    await rig.api.call('GET', `/v1/computing/jobs/${id}/receipt`)
    await rig.coordinator.stop('SIGKILL')
    rig.proxy.reset()
    await rig.startCoordinator()
    await rig.cli('job', 'get', id, '--partial', '--out', rig.path('part')).catch(() => undefined)
    expect(await rig.files('part')).toEqual(expected)
    await rig.cli('job', 'retry', id, '--detach')
    expect(runsOf(await expectRight(id, 'gone'))).toBe(COUNT)
  })

  it('fails at once if the destination does not exist', async () => {
    const args = ['--direct', '--out', 's3://absent/out/']
    const job = await rig.ended(await rig.submit('in', '', 'proxy', ...args))
    expect(job).toMatchObject({ error: { code: 'NS_E_OUTPUT_UNWRITABLE' }, executions: 0 })
  })

  it.each([[['--direct']], [[]]])(
    'fails on an object that changed since the listing, and a retry reads it (%j)',
    async args => {
      const [input, out] = [`changing${args.length}`, `changed${args.length}`]
      await rig.fill(input, 2)
      let replaced: Promise<void> | undefined
      rig.proxy.intercept = async ({ path }) => {
        if (path.endsWith(objectName(1))) await (replaced ??= rig.replace(input, 1, randomBytes(MIB + 7)))
      }
      const id = await rig.submit(input, out, 'proxy', ...args)
      expect(await rig.ended(id)).toMatchObject({
        state: 'FAILED',
        error: { code: 'NS_E_INPUT_UNREADABLE' },
        strikes: 0
      })
      await rig.cli('job', 'retry', id, '--detach')
      await expectRight(id, out, await rig.expected(input))
    }
  )

  it('fails on an object that changed after it was hashed', async () => {
    await rig.fill('hashed', 2)
    let reads = 0
    rig.proxy.intercept = async ({ path, method }) => {
      if (method === 'GET' && path.endsWith(objectName(1)) && ++reads === 2)
        await rig.replace('hashed', 1, randomBytes(MIB + 1000))
    }
    const id = await rig.submit('hashed', 'stale', 'proxy', '--direct')
    expect(await rig.ended(id)).toMatchObject({ state: 'FAILED', error: { code: 'NS_E_INPUT_UNREADABLE' }, strikes: 0 })
    const again = await rig.submit('hashed', 'rehashed', 'proxy', '--direct', '--reuse', id)
    await expectRight(again, 'rehashed', await rig.expected('hashed'))
  })

  it('names a staged result that was deleted, which --reuse computes again', async () => {
    let deleted: Promise<unknown> | undefined
    rig.proxy.intercept = async seen => {
      const source = seen.headers['x-amz-copy-source']
      if (source !== undefined && !isProbe(seen)) await (deleted ??= rig.rclone('deletefile', `s3:${String(source)}`))
    }
    const id = await rig.submit('in', 'deleted', 'proxy', '--direct')
    const { error } = await rig.ended(id)
    expect(error).toMatchObject({ code: 'NS_E_OUTPUT_UNWRITABLE', remedy: expect.stringContaining('--reuse') })
    const again = await rig.submit('in', 'redone', 'proxy', '--direct', '--reuse', id)
    expect(runsOf(await expectRight(again, 'redone'))).toBe(1)
  })

  it('completes when a worker is killed during its upload', async () => {
    const uploading = stall(seen => seen.isSigned && isStaging(seen))
    const id = await rig.submit('in', 'killed', 'proxy', '--direct')
    await uploading
    await rig.stopWorkers()
    rig.proxy.reset()
    await rig.startWorker('own')
    await expectRight(id, 'killed')
  })

  it.each<readonly [string, (seen: SeenRequest) => boolean]>([
    ['probe', seen => isProbe(seen) && seen.isSigned],
    ['staging', seen => seen.method === 'HEAD' && seen.path.includes('staging') && !isProbe(seen)],
    ['delivery', seen => seen.path.endsWith('out_2.bin')],
    ['cleanup', seen => seen.method === 'DELETE' && !isProbe(seen)]
  ])('completes when the coordinator is killed during the %s', async (out, matches) => {
    const reached = stall(matches)
    const id = await rig.submit('in', out, 'proxy', '--direct')
    await reached
    await rig.coordinator.stop('SIGKILL')
    rig.proxy.reset()
    await rig.startCoordinator()
    expect(runsOf(await expectRight(id, out))).toBe(COUNT)
  })

  const POINTS = ['input-fetched', 'chunk-ingested', 'source-hashed', 'results-stored', 'assembled', 'delivered']
  it.each(POINTS.flatMap(what => [`${what}:decided`, `${what}:written`]))('survives a crash at %s', async point => {
    await rig.coordinator.stop()
    await rig.startCoordinator({ NIGHTSHIFT_CRASH: point })
    const gone = once(rig.coordinator.process, 'exit')
    const out = point.replace(':', '-')
    const id = await rig.submit('in', out, 'proxy', '--direct')
    await gone
    await rig.startCoordinator()
    const job = await expectRight(id, out)
    // a lease is stored before it is sent, so a crash can leave some that no worker has seen
    const { tasks } = await rig.api.call('GET', `/v1/computing/jobs/${id}/tasks`)
    const unsent = (tasks as { reason?: { code: string } }[]).filter(({ reason }) => reason?.code === 'LEASE_LOST')
    expect(runsOf(job) - unsent.length).toBe(COUNT)
  })
})
