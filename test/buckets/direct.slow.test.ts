import { randomBytes } from 'node:crypto'
import { readdir } from 'node:fs/promises'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFailed } from 'vitest'
import { MIB } from '../../src/model/units.ts'
import { writeInverterApp } from './inverter.ts'
import { BucketRig, canRun, type Hashes, objectName, runsOf } from './rig.ts'
import { isProbe } from './s3-proxy.ts'

const COUNT = 6

describe.runIf(canRun('minio'))('a job from bucket to bucket, on an own worker', () => {
  let rig: BucketRig
  let expected: Hashes
  beforeAll(async () => {
    rig = await BucketRig.start('minio', 1024)
    await rig.startCoordinator()
    await Promise.all([rig.startWorker('own'), rig.fill('in', COUNT)])
    expected = await rig.expected('in')
  })
  afterAll(async () => await rig.close())
  beforeEach(() => {
    rig.proxy.reset()
    onTestFailed(() => console.error(rig.logs().slice(-6000)))
  })

  async function completed(id: string) {
    const job = await rig.ended(id)
    expect(job.error).toBeUndefined()
    expect(job).toMatchObject({ state: 'COMPLETED', strikes: 0 })
    return job
  }

  /** Holds back the reads of an object until the returned function is called. */
  function hold(prefix: string, index: number): () => void {
    const { promise, resolve } = Promise.withResolvers<void>()
    rig.proxy.intercept = async ({ path }) =>
      path === `/data/${prefix}/${objectName(index)}` ? await promise : undefined
    return resolve
  }

  const done = async (id: string, count: number): Promise<unknown> =>
    await rig.api.waitFor(id, job => job.chunks.done >= count, 60_000)

  it('runs chunks while the rest downloads, and writes no staging key unless it is direct', async () => {
    // an input of its own, since a direct job does not stage a result that the coordinator has stored
    await rig.fill('copy', COUNT)
    const expected = await rig.expected('copy')
    const release = hold('copy', COUNT - 1)
    const id = await rig.submit('copy', 'plain', 'proxy')
    await done(id, COUNT - 1)
    release()
    expect((await completed(id)).direct).toBeUndefined()
    expect(await rig.objects('plain')).toEqual(expected)
    expect(rig.proxy.seen.filter(({ path, isSigned }) => isSigned || path.includes('staging'))).toEqual([])
    expect(rig.proxy.requests('GET', 'copy/', false)).toHaveLength(COUNT)
    const signedHashes = rig.proxy.requests('PUT', 'plain/', false).map(it => it.headers['x-amz-content-sha256'])
    expect(signedHashes.sort()).toEqual(Object.values(expected).sort())
  })

  it('lets the worker read and write the bucket, and reads the output from there afterwards', async () => {
    const id = await rig.submit('in', 'direct', 'proxy', '--direct')
    expect(await completed(id)).toMatchObject({ direct: { writers: 'trusted' }, warnings: [] })
    expect(await rig.objects('direct')).toEqual(expected)
    expect(rig.proxy.requests('GET', 'in/', false)).toEqual([])
    expect(rig.proxy.requests('PUT', 'direct/', false).filter(it => !it.headers['x-amz-copy-source'])).toEqual([])
    const uploads = rig.proxy.requests('PUT', '', true).map(({ path }) => path)
    expect(uploads).toEqual(Array(COUNT).fill(expect.stringContaining(`/direct/.nightshift-staging/${id}/`)))

    await rig.cli('job', 'get', id, '--out', rig.path('got'))
    expect(await rig.files('got/outputs')).toEqual(expected)
    const inputs = ['--rerun', '2', '--input', rig.path('in'), '--app', rig.path('inverter')]
    await rig.cli('receipt', 'verify', rig.path('got/receipt.json'), '--outputs', rig.path('got/outputs'), ...inputs)
    await rig.cli('job', 'get', id, '--chunk', '2', '--input', '--out', rig.path('chunk'))
    expect((await rig.files('chunk'))['data.bin']).toBe((await rig.files('in'))[objectName(2)])

    for (const [out, ...args] of [['next-direct', '--direct'], ['next-plain']] as const) {
      await completed(await rig.submit(`job:${id}`, out, 'proxy', ...args))
      expect(Object.values(await rig.objects(out)).sort()).toEqual(Object.values(await rig.files('in')).sort())
    }
  })

  it('names an output that was overwritten in the bucket, and reuses the others', async () => {
    await rig.fill('mine', COUNT)
    const id = await rig.submit('mine', 'first', 'proxy', '--direct')
    await completed(id)
    await rig.rclone('copyto', rig.path('mine', objectName(0)), 's3:data/first/out_1.bin')
    const got = rig.cli('job', 'get', id, '--out', rig.path('damaged'))
    await expect(got).rejects.toThrow(/out_1\.bin.*NS_E_BLOB_MISSING|NS_E_BLOB_MISSING.*out_1\.bin/s)
    await rig.replace('mine', 4, randomBytes(MIB + 5))
    for (const [out, ...args] of [
      ['again', '--direct'],
      ['other', '--direct', '--out-secret', 'server'],
      ['copied']
    ] as const) {
      const job = await completed(await rig.submit('mine', out, 'proxy', '--reuse', id, ...args))
      expect([runsOf(job), job.reuse?.chunks]).toEqual([2, COUNT - 2])
      expect(await rig.objects(out)).toEqual(await rig.expected('mine'))
    }
  })

  it('keeps staged results for --partial and a retry, until the job is complete', async () => {
    await rig.fill('failing', 3)
    await rig.replace('failing', 1, Buffer.concat([Buffer.from('FAIL'), randomBytes(MIB)]))
    const { 'out_1.bin': _, ...others } = await rig.expected('failing')
    const id = await rig.submit('failing', 'retried', 'proxy', '--direct', '--allow-partial')
    expect(await completed(id)).toMatchObject({ chunks: { done: 2, failed: 1 } })
    expect(await rig.objects('retried')).toMatchObject(others)
    await writeInverterApp(rig.path('fixed'), 'none')
    await rig.cli('job', 'retry', id, '--app', rig.path('fixed'), '--detach')
    await completed(id)
    expect(await rig.objects('retried')).toEqual(await rig.expected('failing'))
  })

  it('gives the finished part of an aborted job, and deletes its staging keys with it', async () => {
    await rig.fill('aborted', 3)
    const release = hold('aborted', 2)
    const id = await rig.submit('aborted', 'nothing', 'proxy', '--direct')
    await done(id, 2)
    await rig.cli('job', 'abort', id)
    release()
    await rig.cli('job', 'get', id, '--partial', '--out', rig.path('part')).catch(() => undefined)
    const { 'out_2.bin': _, ...finished } = await rig.expected('aborted')
    expect(await rig.files('part')).toEqual(finished)
    expect(Object.keys(await rig.objects('nothing'))).toEqual(Array(2).fill(expect.stringContaining('staging')))
    const listed = await rig.ended(await rig.submit('nothing', '', 'proxy'))
    expect(listed.error?.code, 'staging keys are no input').toBe('NS_E_INPUT_UNREADABLE')
    await rig.api.call('DELETE', `/v1/computing/jobs/${id}`)
    await expect.poll(async () => await rig.objects('nothing')).toEqual({})
    await expect
      .poll(async () => await readdir(rig.island.path(`${rig.coordinatorDir}/windows`)).catch(() => []))
      .toEqual([])
  })

  it('delivers the results of a job that is told to finish, and the others after a retry', async () => {
    await rig.fill('early', 3)
    const release = hold('early', 2)
    const id = await rig.submit('early', 'finished', 'proxy', '--direct')
    await done(id, 2)
    await rig.cli('job', 'finish', id)
    expect(await rig.ended(id)).toMatchObject({ state: 'COMPLETED', leftOut: { ranges: [[2, 2]] } })
    const { 'out_2.bin': _, ...finished } = await rig.expected('early')
    expect(await rig.objects('finished')).toMatchObject(finished)
    release()
    await rig.cli('job', 'retry', id, '--detach')
    await completed(id)
    await expect.poll(async () => await rig.objects('finished')).toEqual(await rig.expected('early'))
  })

  it('passes tiny and empty objects through the coordinator', async () => {
    await rig.fill('tiny', 4, 100)
    await rig.replace('tiny', 1, Buffer.alloc(0))
    await rig.replace('tiny', 2, randomBytes(100_000))
    await completed(await rig.submit('tiny', 'tiny-out', 'proxy', '--direct'))
    expect(await rig.objects('tiny-out')).toEqual(await rig.expected('tiny'))
    expect(rig.proxy.seen.filter(it => it.isSigned && !isProbe(it))).toEqual([])
  })

  it('gives no worker the data of a job that runs on the coordinator alone', async () => {
    await rig.fill('local', 2)
    await completed(await rig.submit('local', 'local-out', 'proxy', '--direct', '--trust', 'local'))
    expect(await rig.objects('local-out')).toEqual(await rig.expected('local'))
    expect(rig.proxy.seen.filter(it => it.isSigned && !isProbe(it))).toEqual([])
  })

  it('takes the usual path, and says so, if the secret may only write', async () => {
    rig.proxy.intercept = ({ method }) => (method === 'PUT' ? undefined : [403, 'AccessDenied'])
    const job = await completed(
      await rig.submit('in', 'write-only', 'server', '--out-secret', 'proxy', '--direct', '--overwrite')
    )
    expect([job.direct, job.warnings]).toEqual([undefined, [expect.stringContaining('--direct')]])
    expect(await rig.objects('write-only')).toEqual(expected)
  })

  it.each([
    ['', []],
    ['refused', ['--assembler', 'concat']],
    ['refused', ['--partitioner', 'lines']]
  ])('refuses --direct with --out "%s" and %j', async (out, args) => {
    await expect(rig.submit('in', out, 'proxy', '--direct', ...args)).rejects.toThrow('NS_E_CONFIG')
  })

  it('refuses from its listing a job that exceeds the disk, or runs it directly', async () => {
    await rig.fill('large', 16, 4 * MIB)
    await rig.shrinkDisk(48)
    for (const [out, ...args] of [
      [''],
      ['large-out', '--no-direct'],
      ['large-out', '--assembler', 'concat']
    ] as const) {
      const { error } = await rig.ended(await rig.submit('large', out, 'proxy', ...args))
      expect(error).toMatchObject({ code: 'NS_E_DISK', message: expect.stringContaining('64') })
    }
    expect(rig.proxy.seen.filter(({ path }) => path !== '/data/')).toEqual([])
    const plan = async (...args: string[]) => {
      const job = [
        '--app',
        rig.path('inverter'),
        '--input',
        's3://data/large/',
        '--secret',
        'proxy',
        '--output',
        'json'
      ]
      return JSON.parse(await rig.cli('job', 'plan', ...job, ...args)) as object
    }
    expect(await plan('--out', 's3://data/large-out/')).toMatchObject({
      chunks: { count: 16, inputBytes: 4 * MIB },
      egress: {
        isDirect: true,
        inputBytes: 64 * MIB,
        bytes: { typical: expect.toSatisfy(bytes => bytes >= 128 * MIB && bytes < 140 * MIB) }
      }
    })
    expect(await plan()).toMatchObject({ egress: { bytes: { typical: 64 * MIB }, refusal: { code: 'NS_E_DISK' } } })
    const job = await completed(await rig.submit('large', 'large-out', 'proxy'))
    expect(job).toMatchObject({ direct: {}, warnings: [expect.stringContaining('--direct')] })
    expect(await rig.objects('large-out')).toEqual(await rig.expected('large'))
  })

  it.each([50, 42])('runs on the coordinator alone with %i MiB for objects of 10', async spareMiB => {
    await rig.fill('tight', 6, 10 * MIB)
    await rig.shrinkDisk(spareMiB)
    const out = `tight-out-${spareMiB}`
    const id = await rig.submit('tight', out, 'proxy', '--direct', '--trust', 'local')
    expect((await completed(id)).executions).toBe(6)
    expect(await rig.objects(out)).toEqual(await rig.expected('tight'))
  })
})
