import { createHash } from 'node:crypto'
import { expect, it, vi } from 'vitest'
import type { Message } from '../../src/protocol/control.ts'
import { ContentLocks } from '../../src/storage/content-locks.ts'
import { ContentProvenance } from '../../src/storage/content-provenance.ts'
import { createLogger } from '../../src/util/logger.ts'
import { LeaseInbox } from '../../src/worker/effect-runner.ts'
import { WorkerTurn } from '../../src/worker/state.ts'
import { handleWorkerEvent } from '../../src/worker/worker.ts'
import { memoryBlobs } from '../network/support/memory-blobs.ts'
import { Bench, JOB } from './bench.ts'

it('rate-limits log lines for leases with corrupt inline content', async () => {
  // The rate limit refills with time.
  const now = Date.now()
  vi.spyOn(Date, 'now').mockReturnValue(now)
  const bench = new Bench()
  bench.meet()
  let [lines, posted] = [0, 0]
  const inbox = new LeaseInbox({
    state: bench.state,
    blobs: memoryBlobs(),
    locks: new ContentLocks(),
    given: new ContentProvenance(),
    log: createLogger('info', {}, () => lines++),
    post: () => posted++
  })
  const input = { sha256: new Uint8Array(32), size: 1, inline: Uint8Array.of(1) }
  const message = { lease: { attempt: { jobId: JOB, chunk: 0, epoch: 1 }, input } } as Message
  for (let frames = 1; frames <= 3; frames++) {
    inbox.receive({ peer: 'c', messages: Array<Message>(1000).fill(message) })
    await vi.waitFor(() => expect(posted).toBe(frames * 1000))
  }
  expect(lines).toBeGreaterThan(0)
  expect(lines).toBeLessThan(1500)
})

it("bounds the disk writes caused by a host's declined leases", async () => {
  const bench = new Bench()
  bench.meet(0, '', '8.8.8.8')
  const blobs = memoryBlobs()
  const put = vi.spyOn(blobs, 'put')
  let [posted, deleted] = [0, 0]
  const inbox = new LeaseInbox({
    state: bench.state,
    blobs,
    locks: new ContentLocks(),
    given: new ContentProvenance(),
    log: createLogger('silent'),
    post: event => {
      const turn = new WorkerTurn(bench.state, bench.now)
      handleWorkerEvent(turn, event)
      deleted += turn.forgotten.size
      posted++
    }
  })
  const inline = Uint8Array.of(1)
  const input = { sha256: Uint8Array.from(createHash('sha256').update(inline).digest()), size: 1, inline }
  const unpaid = (): Message =>
    ({ lease: { attempt: { jobId: JOB, chunk: 0, epoch: 1 }, spec: input, input: { ...input }, price: 0n } }) as Message
  for (let frames = 1; frames <= 4; frames++) {
    inbox.receive({ peer: 'c', messages: Array.from({ length: 1000 }, unpaid) })
    await vi.waitFor(() => expect(posted).toBe(frames * 1000))
  }
  expect([put.mock.calls.length, deleted]).toEqual([2000, 2000])
  // Accepting a later lease lifts the limit.
  bench.now += 60_000
  expect(bench.lease(1, 1n)?.decline).toBeUndefined()
  inbox.receive({ peer: 'c', messages: [unpaid()] })
  await vi.waitFor(() => expect(put).toHaveBeenCalledTimes(2001))
})
