import { tmpdir } from 'node:os'
import { Readable } from 'node:stream'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { viewChunk } from '../../../src/coordinator/access/chunks.ts'
import { ContentAccess } from '../../../src/coordinator/access/content.ts'
import { acceptedResults } from '../../../src/coordinator/access/job-feeds.ts'
import {
  eraseRemovedJobs,
  removeJobContent,
  collectContentGarbage
} from '../../../src/coordinator/io/content/job-content.ts'
import { fetchResultFiles } from '../../../src/coordinator/io/result-files.ts'
import { grantContentAccess } from '../../../src/coordinator/io/content/user-content.ts'
import type { Job, JobRecord } from '../../../src/coordinator/job-state.ts'
import {
  FEED,
  JOB_SPECS,
  RESULTS,
  CONTENT_GRANTS,
  CONTENT_GRANT_LISTS,
  UPLOADS
} from '../../../src/coordinator/tables.ts'
import type { FileRef } from '../../../src/model/files.ts'
import { DiskReserve, noSpace } from '../../../src/fs/disk-reserve.ts'
import { Bench } from '../support.ts'

const never = new AbortController().signal

describe("a member's content", () => {
  let bench: Bench
  let content: ContentAccess
  beforeEach(async () => {
    bench = await Bench.open()
    content = new ContentAccess(bench.io)
  })
  afterEach(async () => await bench.close())

  const upload = async (user: string, text: string): Promise<FileRef> => ({
    path: text,
    ...(await content.upload(user, Readable.from([Buffer.from(text)]), { maxBytes: 100, signal: never }))
  })
  const hasEve = async ({ sha256 }: FileRef): Promise<boolean> => await content.isOf('eve', sha256)
  async function jobOf(user: string, id: string, state: JobRecord['state'], file: FileRef): Promise<Job> {
    const job = await bench.job(id, state, file)
    Object.assign(job.record, { user, spec: { ...job.record.spec, source: [file] } })
    return job
  }
  async function after(minutes: number): Promise<void> {
    bench.now += minutes * 60_000
    await collectContentGarbage(bench.io, never)
  }
  async function recordCount(): Promise<number> {
    let count = 0
    for (const table of [UPLOADS, CONTENT_GRANTS, CONTENT_GRANT_LISTS])
      for await (const _ of table.entries(bench.io.store)) count++
    return count
  }

  it("is accessible for a day after upload, even if another user's job retains it longer", async () => {
    const file = await upload('eve', 'guess')
    await jobOf('ada', 'j-ada', 'RUNNING', file)
    await after(23 * 60)
    expect([await hasEve(file), await content.isOf('zoe', file.sha256)]).toEqual([true, false])
    await after(2 * 60)
    expect([await hasEve(file), await bench.has(file), await recordCount()]).toEqual([false, true, 0])
  })

  it.each([
    ['eve', 'local'],
    ['local', 'eve']
  ])('uploaded by %s survives the cleanup of a job of %s with the same input', async (sender, other) => {
    const file = await upload(sender, 'same')
    bench.now += 1000
    await upload(other, 'same')
    const job = await jobOf(other, 'j-other', 'COMPLETED', file)
    await after(20)
    await removeJobContent(bench.io, [job], never)
    await after(20)
    expect(await bench.has(file)).toBe(true)
    await after(24 * 60)
    expect(await bench.has(file)).toBe(false)
  })

  it('becomes inaccessible when their job ends, and stays so when an older job ends', async () => {
    const file = await upload('eve', 'guess')
    await jobOf('ada', 'j-ada', 'RUNNING', file)
    const older = await jobOf('eve', 'j-older', 'COMPLETED', file)
    bench.now += 1000
    await upload('eve', 'guess')
    await removeJobContent(bench.io, [await jobOf('eve', 'j-eve', 'COMPLETED', file)], never)
    // The upload may be meant for several jobs.
    expect(await hasEve(file)).toBe(true)
    await after(11)
    await removeJobContent(bench.io, [older], never)
    expect([await hasEve(file), await bench.has(file)]).toEqual([false, true])
    expect((await viewChunk(bench.io, older.record, 0)).input.isHere).toBe(false)
  })

  it('is kept another day if uploaded again during garbage collection', async () => {
    const file = await upload('eve', 'again')
    vi.spyOn(bench.io.images, 'list').mockImplementationOnce(async () => await upload('eve', 'again').then(() => []))
    await after(25 * 60)
    expect(await bench.has(file)).toBe(true)
    await after(25 * 60)
    expect(await bench.has(file)).toBe(false)
  })

  it('stays accessible while their job needs it as input', async () => {
    const file = await upload('eve', 'input')
    await jobOf('eve', 'j-eve', 'FAILED', file)
    await after(48 * 60)
    expect(await hasEve(file)).toBe(true)
  })

  it('includes chunks until the job ends, and output until it is removed', async () => {
    const [piece, output] = [await bench.put('piece'), await bench.put('output')]
    const job = await bench.job('j-eve', 'RUNNING', piece)
    Object.assign(job.record, { user: 'eve' })
    expect((await viewChunk(bench.io, job.record, 0)).input.isHere).toBe(true)
    for (let i = 0; i < 3; i++) await grantContentAccess(bench.io, job.record, 'kept', [output])
    expect([await hasEve(piece), await hasEve(output), await recordCount()]).toEqual([true, true, 4])
    job.record.state = 'COMPLETED'
    await removeJobContent(bench.io, [job], never)
    expect([await hasEve(piece), await hasEve(output), await recordCount()]).toEqual([false, true, 2])
    await bench.io.store.batch([JOB_SPECS.put('j-eve', job.record.spec)])
    bench.io.state.jobs.delete('j-eve')
    expect(await hasEve(output)).toBe(false)
    await eraseRemovedJobs(bench.io, never)
    expect(await recordCount()).toBe(0)
  })

  it('gets no new grants on a full disk, but keeps existing ones', async () => {
    const [output, piece] = [await bench.put('output'), await bench.put('piece')]
    const { record } = await bench.job('j-eve', 'FAILED', piece)
    Object.assign(record, { user: 'eve' })
    await grantContentAccess(bench.io, record, 'kept', [output])
    const full = { ...bench.io, reserve: new DiskReserve(tmpdir(), Infinity) }
    await grantContentAccess(full, record, 'kept', [output])
    await expect(grantContentAccess(full, record, 'piece', [piece])).rejects.toMatchObject({ code: 'NS_E_DISK' })
    await expect(new ContentAccess(full).reserve('eve', output.sha256)).rejects.toMatchObject({ code: 'NS_E_DISK' })
    expect([await hasEve(output), await recordCount()]).toEqual([true, 2])
  })

  it('is deleted if the disk is too full to record the upload', async () => {
    const file = await bench.put('in vain')
    await bench.io.blobs.delete(file.sha256)
    vi.spyOn(bench.io.reserve, 'admit').mockRejectedValueOnce(noSpace('the coordinator'))
    await expect(upload('eve', 'in vain')).rejects.toMatchObject({ code: 'NS_E_DISK' })
    expect(await bench.has(file)).toBe(false)
  })

  it.each([
    [
      'lend a file that is not there',
      'NS_E_BLOB_MISSING',
      async (file: FileRef) => await content.lend('eve', 'none', { ...file, changed: '1' })
    ],
    ['send it to a full disk', 'NS_E_DISK', async () => await upload('eve', 'input')],
    ['ask a full disk for it', 'NS_E_DISK', async (file: FileRef) => await content.reserve('eve', file.sha256)]
  ])('does not leak if they %s while its job is erased', async (_, code, ask) => {
    const file = await bench.put('input')
    const job = await jobOf('eve', 'j-eve', 'FAILED', file)
    await bench.io.store.batch([JOB_SPECS.put('j-eve', job.record.spec)])
    bench.io.state.jobs.delete('j-eve')
    vi.spyOn(bench.io.reserve, 'admit').mockRejectedValueOnce(noSpace('the coordinator'))
    vi.spyOn(bench.io.images, 'list').mockImplementationOnce(async () => {
      await expect(ask(file)).rejects.toMatchObject({ code })
      return []
    })
    await eraseRemovedJobs(bench.io, never)
    await after(25 * 60)
    expect(await bench.has(file)).toBe(false)
  })

  it('appears in the result stream once disk space is available', async () => {
    const piece = await bench.put('piece')
    const job = await bench.job('j-eve', 'FAILED', piece)
    Object.assign(job.record, { user: 'eve', events: 1 })
    const event = FEED.put(['j-eve', 0], { kind: 'accepted', chunk: 0, epoch: 1, workers: [] })
    await bench.io.store.batch([event, RESULTS.put(['j-eve', 0], [piece])])
    vi.spyOn(bench.io.reserve, 'admit').mockRejectedValueOnce(noSpace('the coordinator'))
    const room = vi.spyOn(bench.io.reserve, 'waitForSpace').mockResolvedValue()
    const told: number[] = []
    for await (const { chunk } of acceptedResults(bench.io, job, never)) told.push(chunk)
    expect([told, room.mock.calls.length, await hasEve(piece)]).toEqual([[0], 1, true])
  })

  it.each([
    ['in their job', 'eve', {}],
    ['for a checker in a job of the owner', 'local', { unacceptedOf: 'host' }]
  ])('excludes a file that their worker claims %s but cannot send', async (_, user, more) => {
    const secret = await bench.put('the salary of ada')
    Object.assign((await bench.job('j-eve', 'RUNNING')).record, { user })
    const result = { jobId: 'j-eve', chunk: 0, value: 'v', files: [secret], from: ['w'], ...more }
    const isStored = async (): Promise<unknown> => {
      await fetchResultFiles(bench.io, bench.io.blobs, result, never)
      return (bench.posted.at(-1) as { readonly stored?: boolean }).stored
    }
    let sent: string | undefined
    bench.fetch = async (_, { sha256 }, into) => {
      if (!(await into.has(sha256))) await into.put(Buffer.from(sent ?? 'a guess'), { expect: sha256 })
    }
    expect(await isStored()).toBe(false)
    sent = 'the salary of ada'
    expect(await isStored()).toBe(true)
    // One proof of possession per job is enough.
    sent = undefined
    expect(await isStored()).toBe(true)
  })
})
