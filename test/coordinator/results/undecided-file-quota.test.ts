import { expect, it, onTestFinished, vi } from 'vitest'
import type { Attempt } from '../../../src/coordinator/attempt.ts'
import { eraseRemovedJobs, collectContentGarbage } from '../../../src/coordinator/io/content/job-content.ts'
import { RevealInbox } from '../../../src/coordinator/io/reveal-inbox.ts'
import { newChunk } from '../../../src/coordinator/job-state.ts'
import { JOB_SPECS } from '../../../src/coordinator/tables.ts'
import type { FileRef } from '../../../src/model/files.ts'
import { refToWire } from '../../../src/protocol/codec.ts'
import { Bench } from '../support.ts'

const JOB = 'j-aaaaaaaaaaaaaaaa'
const FILE = { path: 'a', size: 1, sha256: 'a'.repeat(64) }
const LEASE = { trusted: false, price: 1n, holdId: '', leasedAt: 0, ahead: 0, expiresAt: 1e12 }

function asked(worker: string, epoch: number): Attempt {
  const reveal = { askedAt: 1, lost: 0 }
  return { ...LEASE, worker, epoch, state: 'COMMITTED', commitment: { hash: '', at: 1 }, reveal }
}

it.each([
  [12, 'long', 1000],
  [20, 'short', 200]
])('a host with %d undecided long lists has a %s one deferred, while other hosts proceed', async (lists, _, length) => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const job = await bench.job(JOB, 'RUNNING')
  const result = { value: '', attestation: '', files: Array<FileRef>(100_000).fill(FILE) }
  const workers = ['hoarder', 'other']
  for (let index = 0; index < lists; index++) {
    const shown: Attempt = { ...LEASE, worker: 'hoarder', epoch: 2, state: 'REVEALED', result }
    job.chunks[index] = { ...newChunk(index, FILE, 2), attempts: [...workers.map(asked), shown] }
    ;(job.active as Set<number>).add(index)
  }
  const inbox = new RevealInbox(bench.io)
  const files = Array.from({ length }, (_, i) => ({ path: `f${i}`, content: refToWire(FILE) }))
  const bytes = new Uint8Array(32)
  for (const [epoch, peer] of workers.entries()) {
    const attempt = { jobId: JOB, chunk: 0, epoch }
    const reveal = { attempt, resultHash: bytes, nonce: bytes, exitCode: 0, files, attestation: bytes }
    inbox.receive({ peer, messages: [{ reveal }] })
  }
  const lastOf = (name: string) => bench.posted.findLast(event => 'peer' in event && event.peer === name)?.kind
  await vi.waitFor(() => expect(workers.map(lastOf)).toEqual(['reveal-lost', 'message']))
})

it("a host's undecided files in one user's job do not block its results for other users", async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const jobs = [await bench.job('j-bbbbbbbbbbbbbbbb', 'RUNNING'), await bench.job(JOB, 'RUNNING')] as const
  Object.assign(jobs[0].record, { user: 'eve' })
  const result = { value: '', attestation: '', files: Array<FileRef>(1_100_000).fill(FILE) }
  const shown: Attempt = { ...LEASE, worker: 'honest', epoch: 1, state: 'REVEALED', result }
  const inbox = new RevealInbox(bench.io)
  const files = Array.from({ length: 20 }, (_, i) => ({ path: `f${i}`, content: refToWire(FILE) }))
  const bytes = new Uint8Array(32)
  for (const job of jobs) {
    job.chunks[0] = { ...newChunk(0, FILE, 2), attempts: [asked('honest', 0), ...(job === jobs[0] ? [shown] : [])] }
    ;(job.active as Set<number>).add(0)
    const attempt = { jobId: job.record.id, chunk: 0, epoch: 0 }
    const reveal = { attempt, resultHash: bytes, nonce: bytes, exitCode: 0, files, attestation: bytes }
    inbox.receive({ peer: 'honest', messages: [{ reveal }] })
  }
  const ends = () => bench.posted.map(({ kind }) => kind).filter(kind => kind !== 'reveal-coming')
  await vi.waitFor(() => expect(ends()).toHaveLength(2))
  expect(ends()).toEqual(['reveal-lost', 'message'])
})

it('recounts undecided files only when a host may be over quota', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const job = await bench.job(JOB, 'RUNNING')
  const result = { value: '', attestation: '', files: Array<FileRef>(960_000).fill(FILE) }
  const shown: Attempt = { ...LEASE, worker: 'other', epoch: 20, state: 'REVEALED', result }
  const attempts = Array.from({ length: 20 }, (_, epoch) => asked('worker', epoch))
  job.chunks[0] = { ...newChunk(0, FILE, 2), attempts: [...attempts, shown] }
  ;(job.active as Set<number>).add(0)
  const counts = vi.fn(() => job.active.values())
  job.active[Symbol.iterator] = counts
  const inbox = new RevealInbox(bench.io)
  const files = Array.from({ length: 1000 }, (_, i) => ({ path: `f${i}`, content: refToWire(FILE) }))
  const bytes = new Uint8Array(32)
  for (const { epoch } of attempts) {
    const attempt = { jobId: JOB, chunk: 0, epoch }
    const reveal = { attempt, resultHash: bytes, nonce: bytes, exitCode: 0, files, attestation: bytes }
    inbox.receive({ peer: 'worker', messages: [{ reveal }] })
  }
  const taken = () => bench.posted.filter(({ kind }) => kind === 'message')
  await vi.waitFor(() => expect(taken()).toHaveLength(20))
  expect(counts).toHaveBeenCalledTimes(2)
})

it('reserves a bounded list quota for allowlisted workers', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const job = await bench.job(JOB, 'RUNNING')
  const result = { value: '', attestation: '', files: Array<FileRef>(100_000).fill(FILE) }
  const files = Array.from({ length: 1000 }, (_, i) => ({ path: `f${i}`, content: refToWire(FILE) }))
  const bytes = new Uint8Array(32)
  /** Counts the long lists accepted from a worker while nothing is decided. */
  const listsOf = async (worker: string, trusted = false): Promise<number> => {
    for (let taken = 0; ; taken++) {
      const chunk = job.chunks.length
      job.chunks[chunk] = { ...newChunk(chunk, FILE, 2), attempts: [{ ...asked(worker, 0), trusted }] }
      ;(job.active as Set<number>).add(chunk)
      const attempt = { jobId: JOB, chunk, epoch: 0 }
      const reveal = { attempt, resultHash: bytes, nonce: bytes, exitCode: 0, files, attestation: bytes }
      new RevealInbox(bench.io).receive({ peer: worker, messages: [{ reveal }] })
      await vi.waitFor(() => expect(bench.posted.at(-1)?.kind).not.toBe('reveal-coming'))
      if (bench.posted.at(-1)?.kind === 'reveal-lost') return taken
      const shown: Attempt = { ...LEASE, worker, trusted, epoch: 0, state: 'REVEALED', result }
      job.chunks[chunk] = { ...newChunk(chunk, FILE, 2), attempts: [shown] }
    }
  }
  const taken: number[] = []
  for (const untrusted of ['a', 'b', 'c', 'd', 'e', 'f']) taken.push(await listsOf(untrusted))
  expect(taken).toEqual([10, 5, 3, 1, 1, 0])
  bench.io.state.ownMachines.add('own')
  expect(await listsOf('own', true)).toBe(2)
})

it("a reveal with a forged hash cannot pin a removed job's file", async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const file = await bench.put('input')
  const { record } = await bench.job('j-removed', 'FAILED', file)
  await bench.io.store.batch([JOB_SPECS.put(record.id, record.spec)])
  bench.io.state.jobs.delete(record.id)
  const job = await bench.job(JOB, 'RUNNING')
  job.chunks[0] = { ...newChunk(0, FILE, 2), attempts: [asked('liar', 0)] }
  const bytes = new Uint8Array(32)
  const files = [{ path: 'a', content: { ...refToWire(file), size: bytes.length, inline: bytes } }]
  const attempt = { jobId: JOB, chunk: 0, epoch: 0 }
  const reveal = { attempt, resultHash: bytes, nonce: bytes, exitCode: 0, files, attestation: bytes }
  vi.spyOn(bench.io.images, 'list').mockImplementationOnce(async () => {
    new RevealInbox(bench.io).receive({ peer: 'liar', messages: [{ reveal }] })
    await vi.waitFor(() => expect(bench.posted.at(-1)?.kind).toBe('message'))
    return []
  })
  const { signal } = new AbortController()
  await eraseRemovedJobs(bench.io, signal)
  bench.now += 3_600_000
  await collectContentGarbage(bench.io, signal)
  expect(await bench.has(file)).toBe(false)
})
