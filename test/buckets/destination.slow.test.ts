import { randomBytes } from 'node:crypto'
import { mkdir, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFailed } from 'vitest'
import type { JobView } from '../../src/model/job.ts'
import { MIB } from '../../src/model/units.ts'
import { writeInverterApp } from './inverter.ts'
import { BucketRig, canRun, type Hashes, runsOf, sha256 } from './rig.ts'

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

  it('leaves the destination out of the input, and names what a second run replaces and leaves', async () => {
    const [a, b, c] = [randomBytes(10), randomBytes(10), randomBytes(10)]
    await put('around', { a, b, c })
    expect((await run('around', 'around/out')).warnings).toEqual([])
    await rig.rclone('deletefile', 's3:data/around/a')
    const job = await run('around', 'around/out')
    expect(job).toMatchObject({ state: 'COMPLETED', chunks: { total: 2 } })
    expect(job.warnings).toEqual([
      expect.stringContaining('3 objects'),
      expect.stringMatching(/replaced: out_0\.bin, out_1\.bin$/),
      expect.stringMatching(/: out_2\.bin$/)
    ])
    const outputs = { 'out_0.bin': inverted(b), 'out_1.bin': inverted(c), 'out_2.bin': inverted(c) }
    expect(await rig.objects('around/out')).toEqual(outputs)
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
})
