import { randomBytes } from 'node:crypto'
import { mkdir, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFailed } from 'vitest'
import type { JobPlan } from '../../src/coordinator/reports/plan.ts'
import type { JobView } from '../../src/model/job-view.ts'
import { MIB } from '../../src/model/units.ts'
import { writeInverterApp } from './inverter.ts'
import { BucketRig, canRun, type Hashes, objectName, runsOf, sha256 } from './rig.ts'
import type { Interceptor } from './s3-proxy.ts'

const PATHS = ['--direct', '--no-direct']
const inverted = (bytes: Uint8Array): string => sha256(bytes.map(byte => ~byte))

describe.runIf(canRun('minio'))("a job's destination", () => {
  let rig: BucketRig
  beforeAll(async () => {
    rig = await BucketRig.start('minio')
    await rig.startCoordinator()
    await rig.startWorker('own')
  })
  afterAll(async () => await rig.close())
  beforeEach(() => {
    rig.proxy.reset()
    onTestFailed(() => console.error(rig.logs().slice(-4000)))
  })

  /** Puts objects below a prefix, and returns their hashes. */
  async function put(prefix: string, objects: Record<string, Uint8Array>): Promise<Hashes> {
    for (const [name, content] of Object.entries(objects)) {
      await mkdir(dirname(rig.path(prefix, name)), { recursive: true })
      await writeFile(rig.path(prefix, name), content)
    }
    await rig.rclone('copy', rig.path(prefix), `s3:data/${prefix}`)
    return Object.fromEntries(Object.entries(objects).map(([name, content]) => [name, sha256(content)]))
  }

  const run = async (input: string, out: string, ...args: string[]): Promise<JobView> =>
    await rig.ended(await rig.submit(input, out, 'proxy', ...args))

  /** The arguments of the command at the end of a remedy. */
  const commandIn = (remedy = ''): string[] =>
    (/nightshift (job run .*)$/.exec(remedy)?.[1] ?? '').split(' ').map(word => word.replaceAll("'", ''))

  it.each([...PATHS, '--out-secret=server'])('never replaces an input, and keeps the results (%s)', async flag => {
    const [dir, content] = [`same${flag.slice(1, 4)}`, randomBytes(MIB + 1)]
    const before = await put(dir, { 'out.bin': content })
    const job = await run(dir, dir, flag)
    expect(job.error).toMatchObject({ code: 'NS_E_OUTPUT_UNWRITABLE', message: expect.stringContaining('out.bin') })
    expect(await rig.objects(dir)).toMatchObject(before)
    const streamed = await rig.api.call('GET', `/v1/computing/jobs/${job.id}/chunk-results`)
    expect(JSON.parse(streamed as unknown as string)).toMatchObject({ chunk: 0, inputPath: 'out.bin' })

    const command = commandIn(job.error?.remedy).map(word => word.replace('ADDRESS', `s3://data/${dir}-out/`))
    const { id } = JSON.parse(await rig.cli(...command, '--detach', '--output', 'json')) as JobView
    expect(runsOf(await rig.ended(id))).toBe(0)
    expect(await rig.objects(`${dir}-out`)).toEqual({ 'out.bin': inverted(content) })
  })

  it('writes beside its input, and protects the output of a job that it reads', async () => {
    const content = randomBytes(MIB + 1)
    const before = await put('beside', { 'a.bin': content })
    const first = await run('beside', 'beside', '--direct')
    expect(first).toMatchObject({ state: 'COMPLETED', warnings: [] })
    const next = await run(`job:${first.id}`, 'beside', '--no-direct')
    expect(next.error?.code).toBe('NS_E_OUTPUT_UNWRITABLE')
    expect(await rig.objects('beside')).toEqual({ ...before, 'out.bin': inverted(content) })
  })

  it('leaves the destination out of the input, and refuses a second job unless it may overwrite', async () => {
    const [a, b, c] = [randomBytes(10), randomBytes(10), randomBytes(10)]
    await put('around', { a, b, c })
    expect((await run('around', 'around/out')).warnings).toEqual([])
    await rig.rclone('deletefile', 's3:data/around/a')
    const refusal = { code: 'NS_E_OUTPUT_UNWRITABLE', remedy: expect.stringContaining('--overwrite') as string }
    expect(await plan('around', 'around/out')).toMatchObject({ placed: false, refusal })
    for (const flag of PATHS)
      expect(await run('around', 'around/out', flag)).toMatchObject({ error: refusal, executions: 0 })
    const first = { 'out_0.bin': inverted(a), 'out_1.bin': inverted(b), 'out_2.bin': inverted(c) }
    expect(await rig.objects('around/out')).toEqual(first)
    const job = await run('around', 'around/out', '--overwrite')
    expect(job).toMatchObject({ state: 'COMPLETED', chunks: { total: 2 } })
    expect(job.warnings).toEqual([
      expect.stringContaining('3 objects'),
      expect.stringMatching(/replaced: out_0\.bin, out_1\.bin$/),
      expect.stringMatching(/: out_2\.bin$/)
    ])
    const outputs = { 'out_0.bin': inverted(b), 'out_1.bin': inverted(c), 'out_2.bin': inverted(c) }
    expect(await rig.objects('around/out')).toEqual(outputs)
  })

  it.each(PATHS)("keeps the user's object of a result's name, and the results for a retry (%s)", async flag => {
    const [dir, content] = [`taken${flag}`, randomBytes(MIB + 1)]
    await put(dir, { content })
    const before = await put(`${dir}-out`, { 'out.bin': randomBytes(3), 'notes.txt': randomBytes(3) })
    const { id, error } = await run(dir, `${dir}-out`, flag)
    expect(error).toMatchObject({ code: 'NS_E_OUTPUT_UNWRITABLE', remedy: expect.stringContaining('--overwrite"') })
    expect(await rig.objects(`${dir}-out`)).toMatchObject(before)
    await rig.cli('job', 'retry', id, '--overwrite', '--detach')
    expect(await rig.ended(id)).toMatchObject({ state: 'COMPLETED' })
    expect(await rig.objects(`${dir}-out`)).toEqual({ ...before, 'out.bin': inverted(content) })
  })

  it.each([false, true])(
    'delivers again after a retry, unless the user has changed an object (%s)',
    async isChanged => {
      const dir = `again-${isChanged}`
      await put(dir, { a: randomBytes(3), b: randomBytes(3), zero: Buffer.from('FAIL') })
      const { id } = await run(dir, `${dir}-out`, '--allow-partial')
      const users = isChanged ? await put(`${dir}-out`, { 'out_0.bin': randomBytes(5) }) : {}
      await writeInverterApp(rig.path('fixed'), 'none')
      await rig.cli('job', 'retry', id, '--app', rig.path('fixed'), '--detach')
      expect((await rig.ended(id)).error?.code).toBe(isChanged ? 'NS_E_OUTPUT_UNWRITABLE' : undefined)
      expect(await rig.objects(`${dir}-out`)).toMatchObject(users)
    }
  )

  it('needs --overwrite where it may not list', async () => {
    await put('blind', { a: randomBytes(3) })
    rig.proxy.intercept = ({ url }) => (url.includes('prefix=blind-out') ? [403, 'AccessDenied'] : undefined)
    expect(await run('blind', 'blind-out')).toMatchObject({ error: { code: 'NS_E_OUTPUT_UNWRITABLE' }, executions: 0 })
    expect(await run('blind', 'blind-out', '--overwrite')).toMatchObject({ state: 'COMPLETED' })
  })

  it.each([
    ['--direct', false],
    ['--no-direct', false],
    ['--no-direct', true]
  ])('removes its superseded output, unless the user has changed it (%s, %s)', async (flag, isChanged) => {
    const dir = `renamed${flag}-${isChanged}`
    const [good, bad] = [randomBytes(MIB + 1), Buffer.from('FAIL')]
    await put(dir, { good, zero: bad })
    const { id } = await run(dir, `${dir}-out`, flag, '--allow-partial')
    expect(await rig.objects(`${dir}-out`)).toMatchObject({ 'out.bin': inverted(good) })
    const users = isChanged ? await put(`${dir}-out`, { 'out.bin': randomBytes(MIB + 1) }) : {}
    await writeInverterApp(rig.path('fixed'), 'none')
    await rig.cli('job', 'retry', id, '--app', rig.path('fixed'), '--detach')
    expect((await rig.ended(id)).warnings).toEqual(isChanged ? [expect.stringMatching(/: out\.bin$/)] : [])
    expect(await rig.objects(`${dir}-out`)).toEqual({
      ...users,
      'out_0.bin': inverted(good),
      'out_1.bin': inverted(bad)
    })
  })

  it('replaces an input when asked to, which a job that reuses it does not inherit', async () => {
    const content = randomBytes(10)
    await put('asked', { 'out.bin': content })
    const { id } = await run('asked', 'asked')
    await rig.cli('job', 'retry', id, '--overwrite-input', '--detach')
    expect(await rig.ended(id)).toMatchObject({ state: 'COMPLETED', warnings: [] })
    const again = ['--reuse', id, '--out', 's3://data/asked/', '--secret', 'proxy', '--id-only']
    expect((await rig.ended((await rig.cli('job', 'run', ...again)).trim())).error?.code).toBe('NS_E_OUTPUT_UNWRITABLE')
    expect(await rig.objects('asked')).toEqual({ 'out.bin': inverted(content) })
  })

  async function plan(input: string, out: string, ...args: string[]): Promise<JobPlan> {
    const body = { ...(await rig.request(rig.api, input, out, 'proxy')), config: {} }
    const [partitioner] = args
    return (await rig.api.call('POST', '/v1/computing/jobs/plan', { ...body, partitioner })) as JobPlan
  }

  it('says in a plan what the input leaves out', async () => {
    await put('planned', { 'a.txt': Buffer.from('1\n2\n3\n'), 'out/old.bin': randomBytes(3) })
    expect(await plan('planned', 'planned/out')).toMatchObject({
      placed: true,
      chunks: { count: 1, exact: true },
      warnings: [expect.stringContaining('leaves out 1 object')]
    })
    expect(await plan('planned', 'elsewhere', 'lines')).toMatchObject({ placed: true, chunks: { exact: false } })
  })

  it.each<readonly [string, string, Interceptor]>([
    ['absent', 'NS_E_INPUT_UNREADABLE', () => undefined],
    ['trouble', 'NS_E_INPUT_UNREADABLE', () => [403, 'SignatureDoesNotMatch']],
    [
      'trouble',
      'NS_E_OUTPUT_UNWRITABLE',
      ({ url }) => (url.includes('denied') ? [403, 'InvalidAccessKeyId'] : undefined)
    ],
    ['trouble', 'NS_E_OUTPUT_UNWRITABLE', ({ method }) => (method === 'PUT' ? [403, 'ExpiredToken'] : undefined)]
  ])('finds trouble with the input %s before any work: %s', async (input, code, intercept) => {
    await put('trouble', { a: randomBytes(3) })
    rig.proxy.intercept = intercept
    const planned = await plan(input, 'denied')
    expect(planned).toMatchObject({ placed: false, refusal: { code } })
    expect(planned.chunks.exact).toBe(code === 'NS_E_OUTPUT_UNWRITABLE')
    for (const flag of PATHS) expect(await run(input, 'denied', flag)).toMatchObject({ error: { code }, executions: 0 })
  })

  it('writes under a policy that allows only one suffix, and warns of one that allows none of its results', async () => {
    const content = randomBytes(3)
    await put('suffixed', { content })
    const runAllowing = async (suffix: string): Promise<JobView> => {
      await rig.storeLimitedSecret(suffix, [
        { Effect: 'Allow', Action: ['s3:ListBucket', 's3:GetObject'], Resource: ['arn:aws:s3:::data*'] },
        { Effect: 'Allow', Action: ['s3:PutObject'], Resource: [`arn:aws:s3:::data/*.${suffix}`] }
      ])
      const places = ['--input', 's3://data/suffixed/', '--out', `s3://data/only-${suffix}/`, '--secret', suffix]
      return await rig.ended(
        (await rig.cli('job', 'run', '--app', rig.path('inverter'), ...places, '--id-only')).trim()
      )
    }
    const warnings = [expect.stringContaining('denied')]
    expect(await runAllowing('bin')).toMatchObject({ state: 'COMPLETED' })
    expect(await rig.objects('only-bin')).toEqual({ 'out.bin': inverted(content) })
    expect(await runAllowing('csv')).toMatchObject({ error: { code: 'NS_E_OUTPUT_UNWRITABLE' }, warnings })
  })

  it('finds a missing bucket before a job on local files runs', async () => {
    await put('local', { a: randomBytes(3) })
    const places = ['--input', rig.path('local'), '--out', 's3://absent/', '--secret', 'proxy']
    const id = await rig.cli('job', 'run', '--app', rig.path('inverter'), ...places, '--id-only')
    expect(await rig.ended(id.trim())).toMatchObject({ error: { code: 'NS_E_OUTPUT_UNWRITABLE' }, executions: 0 })
  })

  it('goes through the coordinator if the server cannot copy', async () => {
    const content = randomBytes(MIB + 1)
    await put('nocopy', { content })
    rig.proxy.intercept = ({ headers }) => ('x-amz-copy-source' in headers ? [501, 'NotImplemented'] : undefined)
    const job = await run('nocopy', 'nocopy-out', '--direct')
    expect([job.direct, job.warnings]).toEqual([undefined, [expect.stringContaining('copy')]])
    expect(await rig.objects('nocopy-out')).toEqual({ 'out.bin': inverted(content) })
  })

  it.each(PATHS)('names results after their inputs, whatever their keys (%s)', async flag => {
    const [dir, large] = [`run[1]${flag}`, randomBytes(MIB + 1)]
    const names = {
      '2026/oslo.wav': '2026/oslo',
      'reads.fastq.gz': 'reads',
      'a:1.txt': 'a%3A1',
      'back\\slash': 'back%5Cslash',
      'e\u0301.txt': '\u00e9'
    }
    const contents = Object.keys(names).map((name, i) => [name, i === 0 ? large : randomBytes(9)] as const)
    await put(dir, Object.fromEntries(contents))
    const { id, state } = await run(dir, `named${flag}`, flag, '--name-by-input')
    expect(state).toBe('COMPLETED')
    const expected = Object.values(names).map((stem, i) => [`${stem}.bin`, inverted(contents[i]?.[1] ?? large)])
    expect(await rig.objects(`named${flag}`)).toEqual(Object.fromEntries(expected))
    expect(await rig.cli('job', 'tasks', id)).toMatch(/^0 .* 2026\/oslo\.wav/m)
  })

  it('names results in a local directory too, which is no part of the input either', async () => {
    const [oslo, bergen] = [randomBytes(3), randomBytes(3)]
    await put('here', { '2026/oslo.wav': oslo, 'bergen.wav': bergen })
    const places = ['--input', rig.path('here'), '--out', rig.path('here/out'), '--name-by-input', '--overwrite']
    for (const _ of ['first', 'second']) {
      const ran = await rig.cli('job', 'run', '--app', rig.path('inverter'), ...places, '--output', 'json')
      const { id, chunks } = JSON.parse(ran) as JobView
      expect(chunks.total).toBe(2)
      expect(await rig.api.call('GET', `/v1/computing/jobs/${id}/chunks/1`)).toMatchObject({ inputPath: 'bergen.wav' })
      await rig.cli('job', 'get', id, '--out', rig.path('got'), '--overwrite')
      await rig.cli('receipt', 'verify', rig.path('got/receipt.json'), '--outputs', rig.path('got/outputs'))
    }
    expect(await rig.files('here/out')).toEqual({ 'oslo.bin': inverted(oslo), 'bergen.bin': inverted(bergen) })
    expect(await rig.files('here/out/2026')).toEqual({ 'oslo.bin': inverted(oslo) })
  })

  it('refuses names that would collide before anything runs', async () => {
    await put('twins', { 'oslo.wav': randomBytes(3), 'oslo.mp3': randomBytes(3) })
    const job = await run('twins', 'twins-out', '--name-by-input')
    expect(job).toMatchObject({ error: { code: 'NS_E_CONFIG' }, executions: 0 })
  })

  it('names an input that changes after it was hashed, and prints the command that finishes the job', async () => {
    await rig.fill('changing', 2)
    let reads = 0
    rig.proxy.intercept = async ({ path, method }) => {
      if (method === 'GET' && path.endsWith(objectName(1)) && ++reads === 2)
        await rig.replace('changing', 1, randomBytes(MIB + 1000))
    }
    const { error } = await run('changing', 'changed', '--direct')
    expect(error?.message).toContain(objectName(1))
    const again = await rig.ended((await rig.cli(...commandIn(error?.remedy), '--id-only')).trim())
    expect(again).toMatchObject({ state: 'COMPLETED', direct: {} })
    // the failed job keeps its staging keys
    expect(await rig.objects('changed')).toMatchObject(await rig.expected('changing'))
  })
})
