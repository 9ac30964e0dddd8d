import { writeFile } from 'node:fs/promises'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFailed } from 'vitest'
import type { JobView } from '../../src/model/job-view.ts'
import { MIB } from '../../src/model/units.ts'
import { BucketRig, canRun, type ENDPOINTS, type Hashes } from './rig.ts'
import { isProbe, refuseUnsignedHeaders, type SeenRequest } from './s3-proxy.ts'

const COUNT = 3

describe.runIf(canRun('minio'))('the workers of a direct job', () => {
  let rig: BucketRig
  let expected: Hashes
  beforeAll(async () => {
    rig = await BucketRig.start('minio', 1024)
    await Promise.all([rig.startCoordinator(), rig.fill('in', COUNT)])
    expected = await rig.expected('in')
  })
  afterAll(async () => await rig.close())
  beforeEach(async () => {
    rig.proxy.reset()
    onTestFailed(() => console.error(rig.logs().slice(-6000)))
    await rig.stopWorkers()
  })

  async function run(out: string, secret: keyof typeof ENDPOINTS): Promise<JobView> {
    const job = await rig.ended(await rig.submit('in', out, secret, '--direct', '--replicas', '1'))
    expect(job).toMatchObject({ state: 'COMPLETED', strikes: 0, executions: COUNT, referenceRuns: 0 })
    expect(await rig.objects(out)).toEqual(expected)
    return job
  }
  const signed = (method: string): readonly SeenRequest[] => rig.proxy.requests(method, '', true)

  it('lets a volunteer read, but not write where the server accepts unsigned headers', async () => {
    await rig.startWorker('volunteer')
    expect((await run('lax', 'public')).direct).toEqual({ writers: 'trusted' })
    expect([signed('GET').length, signed('PUT').length]).toEqual([COUNT, 0])
  })

  it('lets a volunteer write where the server enforces all that is signed', async () => {
    await rig.startWorker('volunteer')
    rig.proxy.intercept = refuseUnsignedHeaders
    const { direct, cost } = await run('strict', 'public')
    expect([direct, Number(cost) > 0]).toEqual([{ writers: 'any' }, true])
    expect([signed('GET').length, signed('PUT').length]).toEqual([COUNT, COUNT])
    for (const { url } of [...signed('GET'), ...signed('PUT')]) expect(url).toContain('X-Amz-Expires=300')
    const signedHeaders = ({ url }: SeenRequest) => new URLSearchParams(url).get('X-Amz-SignedHeaders')
    expect(new Set(signed('GET').map(signedHeaders))).toEqual(new Set(['host;if-match']))
    expect(new Set(signed('PUT').map(signedHeaders))).toEqual(
      new Set(['content-length;host;if-none-match;x-amz-checksum-sha256'])
    )
  })

  it.each(['proxy', 'privateTls'] as const)('keeps a volunteer away from the private endpoint "%s"', async secret => {
    await rig.startWorker('volunteer')
    rig.proxy.intercept = refuseUnsignedHeaders
    await run(secret, secret)
    expect(rig.proxy.seen.filter(it => it.isSigned && !isProbe(it))).toEqual([])
  })

  it('compares differing results by content in the window, and delivers the right ones', async () => {
    await rig.startWorker('volunteer')
    await rig.startWorker('liar', ['--faults', JSON.stringify({ lie: true })])
    const job = await rig.ended(await rig.submit('in', 'compared', 'public', '--direct', '--tolerance', '0.001'))
    expect(job).toMatchObject({ state: 'COMPLETED', verification: { differences: expect.any(Array) } })
    expect(await rig.objects('compared')).toEqual(expected)
  })

  it("obeys the owner's setting", async () => {
    await writeFile(rig.path('settings.json'), JSON.stringify({ profile: 'always', buckets: false }))
    await rig.startWorker('own2', ['--config', rig.path('settings.json')])
    await run('unwilling', 'public')
    expect(rig.proxy.seen.filter(it => it.isSigned && !isProbe(it))).toEqual([])
  })

  it("does not point an own worker at a member's private endpoint, and keeps the output from other members", async () => {
    await rig.startWorker('own')
    const [member, other] = [await rig.addMember('ada'), await rig.addMember('bob')]
    await rig.storeSecret('hers', 'http://127.0.0.1:9100', member)
    const { id }: { id: string } = await member.submit(await rig.request(member, 'in', 'hers', 'hers'))
    expect(await rig.ended(id)).toMatchObject({ state: 'COMPLETED', direct: {} })
    expect(await rig.objects('hers')).toEqual(expected)
    expect(rig.proxy.seen.filter(it => it.isSigned && !isProbe(it))).toEqual([])
    const path = `/v1/computing/content/${(await member.outputs(id))[0]?.sha256}`
    expect([(await member.request('GET', path)).status, (await other.request('GET', path)).status]).toEqual([200, 404])
  })

  it('decides disputes whose results exceed the disk', async () => {
    await rig.fill('many', 10, 2 * MIB)
    await rig.shrinkDisk(14)
    await rig.startWorker('volunteer')
    await rig.startWorker('liar2', ['--faults', JSON.stringify({ lie: true })])
    const job = await rig.ended(await rig.submit('many', 'disputed', 'public'))
    expect(job).toMatchObject({ state: 'COMPLETED', direct: {}, strikes: expect.toSatisfy(count => count > 0) })
    expect((await rig.machine('volunteer'))?.['strikes']).toBe(0)
    expect(await rig.objects('disputed')).toEqual(await rig.expected('many'))
  })
})
