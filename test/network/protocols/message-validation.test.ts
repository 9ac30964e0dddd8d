import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { decodeControlFrame } from '../../../src/network/control/frames.ts'
import { PeerFault } from '../../../src/network/peer-faults.ts'
import { encodeBody, reasonFromWire } from '../../../src/protocol/codec.ts'
import { Frame, Message, type Reveal } from '../../../src/protocol/control.ts'
import { validateMessage } from '../../../src/protocol/validate.ts'
import { SAMPLES } from '../support/samples.ts'

const SEED = 20_250
const PEER = 'a peer'
const flips = fc.array(fc.tuple(fc.nat(), fc.integer({ min: 0, max: 255 })), { minLength: 1, maxLength: 6 })

function mutated(bytes: Uint8Array, changes: ReadonlyArray<readonly [number, number]>): Uint8Array<ArrayBuffer> {
  const copy = new Uint8Array(bytes)
  for (const [at, value] of changes) if (copy.length > 0) copy[at % copy.length] = value
  return copy
}

/** Whether the frame decodes. Rethrows anything but a `PeerFault`. */
function opensOrIsRefused(open: () => unknown): boolean {
  try {
    open()
    return true
  } catch (error) {
    if (error instanceof PeerFault) return false
    throw error
  }
}

describe('messages', () => {
  it.each(SAMPLES.map(sample => [Object.keys(sample)[0]!, sample] as const))(
    '%s: encodes as the generated code does, and is valid',
    (_kind, sample) => {
      validateMessage(sample)
      expect(Buffer.from(encodeBody(sample)).equals(Message.encode(sample))).toBe(true)
      expect(Message.decode(encodeBody(sample))).toEqual(sample)
    }
  )

  it('round-trip amounts of every bit length', () => {
    const amounts = Array.from({ length: 63 }, (_, bits) => [2n ** BigInt(bits), 2n ** BigInt(bits + 1) - 1n]).flat()
    for (const price of amounts) {
      const message = { bid: { jobId: 'j-aaaaaaaaaaaaaaaa', round: 1, price, slots: 2, validForMs: 3 } }
      expect(decodeControlFrame(Frame.encode({ messages: [encodeBody(message)] }), PEER).messages).toEqual([message])
    }
  })

  it('are rejected with the field that exceeds its limit', () => {
    const attempt = { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: 0, epoch: 1 }
    const hash = new Uint8Array(32)
    const carrying = (length: number, size: number): Message => {
      const content = { sha256: hash, size, inline: new Uint8Array(size) }
      const files = Array.from({ length }, (_, i) => ({ path: `${i}`, content }))
      return { reveal: { attempt, resultHash: hash, nonce: hash, exitCode: 0, attestation: new Uint8Array(64), files } }
    }
    validateMessage(carrying(32, 256))
    const shown = carrying(1, 0).reveal as Reveal
    const refused: ReadonlyArray<readonly [Message, string]> = [
      [{ reveal: { ...shown, fileList: shown.files[0]?.content } }, 'reveal.files has 1 elements, 0 are allowed'],
      [{ leaseAck: {} }, 'leaseAck.attempt is missing'],
      [{ leaseAck: { attempt: { ...attempt, jobId: 'j-../../x' } } }, 'not a job id'],
      [{ leaseAck: { attempt: { ...attempt, chunk: 1_000_000_000 } } }, '999999999'],
      [{ noBid: { jobId: attempt.jobId, round: 1 } }, 'noBid.reason is missing'],
      [{ recall: { attempt, reason: { code: 'X', text: 'x'.repeat(2001) } } }, '2001 characters, 2000'],
      [
        { reveal: { attempt, resultHash: hash, nonce: hash, exitCode: 0, attestation: new Uint8Array(63), files: [] } },
        'reveal.attestation has 63 bytes instead of 64'
      ],
      [
        {
          reveal: {
            attempt,
            resultHash: hash,
            nonce: hash.subarray(1),
            exitCode: 0,
            attestation: new Uint8Array(64),
            files: []
          }
        },
        'reveal.nonce has 31 bytes instead of 32'
      ],
      [
        {
          reveal: {
            attempt,
            resultHash: hash,
            nonce: hash,
            exitCode: 0,
            attestation: new Uint8Array(64),
            files: [{ path: 'a', content: { sha256: hash, size: 9000, inline: new Uint8Array(9000) } }]
          }
        },
        '9000 bytes of content, 8192'
      ],
      [
        {
          reveal: {
            attempt,
            resultHash: hash,
            nonce: hash,
            exitCode: 0,
            attestation: new Uint8Array(64),
            files: [{ path: 'a', content: { sha256: hash, size: 5, inline: new Uint8Array(4) } }]
          }
        },
        'carries 4 bytes of content but says 5'
      ],
      [carrying(2, 5000), 'carries 2 files of 10000 bytes'],
      [carrying(33, 1), 'carries 33 files of 33 bytes'],
      [{ verdict: { attempt, accepted: true, amount: 2n ** 63n } }, 'verdict.amount'],
      [{ heartbeatAck: { unknown: [], ttlMs: 2 ** 54, sentAtMs: 0 } }, 'heartbeatAck.ttlMs'],
      [{ revealRequest: { merkleRoot: hash, attempts: [], drawFollows: false } }, 'revealRequest.attempts is empty']
    ]
    for (const [message, why] of refused)
      expect(() => {
        validateMessage(message)
      }).toThrow(why)
  })

  it('throw only PeerFault for random bytes', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 300 }), bytes => {
        opensOrIsRefused(() => decodeControlFrame(bytes, PEER))
        opensOrIsRefused(() => decodeControlFrame(Frame.encode({ messages: [new Uint8Array(bytes)] }), PEER))
      }),
      { seed: SEED, numRuns: 3000 }
    )
  })

  it('throw only PeerFault for mutated frames', async () => {
    await fc.assert(
      fc.property(fc.subarray([...SAMPLES], { minLength: 1 }), flips, (messages, changes) => {
        const frame = Frame.encode({ messages: messages.map(encodeBody) })
        opensOrIsRefused(() => decodeControlFrame(mutated(frame, changes), PEER))
      }),
      { seed: SEED, numRuns: 1000 }
    )
  })

  it('throw only PeerFault for mutated bodies', async () => {
    await fc.assert(
      fc.property(fc.constantFrom(...SAMPLES), flips, (message, changes) => {
        const frame = Frame.encode({ messages: [mutated(encodeBody(message), changes)] })
        opensOrIsRefused(() => {
          for (const opened of decodeControlFrame(frame, PEER).messages) validateMessage(opened)
        })
      }),
      { seed: SEED, numRuns: 2000 }
    )
  })
})

it('sanitizes reason codes against line injection', () => {
  const codeOf = (code: string): string => reasonFromWire({ code, text: 'why' }).code
  expect(['OF_LATER_2', 'A\nB', 'valueOf'].map(codeOf)).toEqual(['OF_LATER_2', 'A?B', '?????O?'])
})

it('sanitizes reason texts against line injection', () => {
  expect(reasonFromWire({ code: 'A', text: 'busy\r\nstate  completed' }).text).toBe('busy  state  completed')
})
