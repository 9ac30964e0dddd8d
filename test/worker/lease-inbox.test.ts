import { expect, it, vi } from 'vitest'
import type { Message } from '../../src/protocol/control.ts'
import { ContentLocks } from '../../src/storage/content-locks.ts'
import { GivenContent } from '../../src/storage/given-content.ts'
import { createLogger } from '../../src/util/logger.ts'
import { LeaseInbox } from '../../src/worker/effect-runner.ts'
import { memoryBlobs } from '../network/support/memory-blobs.ts'
import { Bench, JOB } from './bench.ts'

it('a coordinator cannot fill the log of a worker with leases that carry false content', async () => {
  const bench = new Bench()
  bench.meet()
  let [lines, posted] = [0, 0]
  const inbox = new LeaseInbox({
    state: bench.state,
    blobs: memoryBlobs(),
    locks: new ContentLocks(),
    given: new GivenContent(),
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
