import { expect, it, onTestFinished } from 'vitest'
import { RevealInbox } from '../../../src/coordinator/io/reveal-inbox.ts'
import { decodeControlFrame } from '../../../src/network/control/frames.ts'
import { encodeBody, refToWire } from '../../../src/protocol/codec.ts'
import { Frame } from '../../../src/protocol/control.ts'
import { field } from '../../network/support/wire.ts'
import { isKept } from '../../support/memory.ts'
import { Bench } from '../support.ts'

const JOB = 'j-aaaaaaaaaaaaaaaa'
const REF = { sha256: 'a'.repeat(64), size: 1 }

/** Returns a weak reference to the reveal's receive buffer. */
function receivePadded(inbox: RevealInbox): WeakRef<object> {
  const [attempt, hash] = [{ jobId: JOB, chunk: 0, epoch: 0 }, new Uint8Array(32)]
  const shown = { attempt, resultHash: hash, nonce: hash, exitCode: 0, attestation: new Uint8Array(64) }
  const body = encodeBody({ reveal: { ...shown, files: [], fileList: refToWire(REF) } })
  const padded = Buffer.concat([body, ...field(0, new Uint8Array(250_000))])
  const frame = decodeControlFrame(Frame.encode({ messages: [padded] }), 'w')
  inbox.receive(frame)
  return new WeakRef(frame.messages[0]?.reveal?.nonce.buffer as object)
}

it('a reveal awaiting its file list does not retain frame padding', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const lease = { epoch: 0, worker: 'w', trusted: false, price: 1n, holdId: '', leasedAt: 0, ahead: 0, expiresAt: 1e12 }
  for (const chunk of (await bench.job(JOB, 'RUNNING', REF)).chunks)
    chunk.attempts = [
      { ...lease, state: 'COMMITTED', commitment: { hash: '', at: 1 }, reveal: { askedAt: 1, lost: 0 } }
    ]
  const [asked, list] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  bench.fetch = async () => {
    asked.resolve()
    await list.promise
  }
  const memory = receivePadded(new RevealInbox(bench.io))
  await asked.promise
  expect(await isKept(memory)).toBe(false)
})
