import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  acknowledge,
  carriedOver,
  highest,
  issueReceipt,
  MAX_UNACKED,
  newPayeeChannel,
  newPayerChannel,
  owe,
  type PayeeChannel,
  type PayerChannel,
  restoreFromAck,
  type ReceiptOutcome,
  takeReceipt
} from '../../src/ledger/payment-channel.ts'
import {
  channelId,
  MAX_COVERS,
  openReceipt,
  type Receipt,
  signAck,
  type SignedReceipt,
  signReceipt
} from '../../src/ledger/payment-receipt.ts'
import { nodeSigner, verifySignature } from '../../src/protocol/signing.ts'
import { namedSigner } from '../support/signer.ts'

const [payer, payee] = [namedSigner('payer'), namedSigner('payee')]
const LEDGER = { seq: 7, hash: 'a'.repeat(64) }
const id = (n: number): string => n.toString(16).padStart(32, '0')

/** Both ends of a payment channel, over a link that may drop or duplicate messages. */
class ChannelPair {
  from: PayerChannel = newPayerChannel('payer', 'payee')
  to: PayeeChannel = newPayeeChannel('payer', 'payee')
  readonly prices = new Map<string, bigint>()
  readonly covered = new Map<string, number>()
  posted = 0n
  holds = 0

  post(amount: bigint): void {
    const holdId = id(++this.holds)
    this.prices.set(holdId, amount)
    this.posted += amount
    this.from = owe(this.from, [{ holdId, amount }])
  }

  issue(): void {
    this.from = issueReceipt(this.from, LEDGER, payer).channel
  }

  /** Delivers a serialized receipt and returns the payee's verdict. */
  deliver({ body, signature }: SignedReceipt): ReceiptOutcome {
    const signed = openReceipt(body, signature, payee)
    const taken = takeReceipt(this.to, signed, holdId =>
      this.covered.has(holdId) ? undefined : this.prices.get(holdId)
    )
    if (taken.kind === 'accepted') {
      this.to = taken.channel
      for (const holdId of signed.receipt.covers) this.covered.set(holdId, (this.covered.get(holdId) ?? 0) + 1)
    }
    return taken
  }

  ack(): void {
    const last = highest(this.to)
    if (last !== undefined)
      this.from = acknowledge(
        this.from,
        { seq: last.receipt.seq, hash: last.hash, signature: signAck(last.hash, payee) },
        payer
      )
  }

  check(): void {
    const owed = this.from.owed.reduce((sum, hold) => sum + hold.amount, 0n)
    expect(this.from.cumulative + owed, 'receipts and what is owed are all that is posted').toBe(this.posted)
    expect(this.to.seq).toBeLessThanOrEqual(this.from.seq)
    expect(this.to.cumulative <= this.from.cumulative).toBe(true)
    expect(Math.max(0, ...this.covered.values()), 'a hold is covered once').toBeLessThanOrEqual(1)
    const sum = [...this.covered.keys()].reduce((total, holdId) => total + (this.prices.get(holdId) ?? 0n), 0n)
    expect(this.to.cumulative, 'the cumulative amount is that of the holds covered').toBe(sum)
    const acked = this.from.acked?.receipt
    if (acked !== undefined && acked.receipt.seq === this.to.seq)
      expect(acked.receipt.cumulative, 'both agree up to the acknowledged number').toBe(this.to.cumulative)
  }
}

const step = fc.oneof(
  fc.record({ kind: fc.constant('post' as const), amount: fc.bigInt(0n, 10n ** 12n) }),
  fc.record({ kind: fc.constant('issue' as const) }),
  fc.record({ kind: fc.constant('deliver' as const), which: fc.nat(40) }),
  fc.record({ kind: fc.constant('ack' as const) })
)

describe('a payment channel', () => {
  it('converges despite lost, duplicated and delayed messages', async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 80 }), steps => {
        const line = new ChannelPair()
        const sent: SignedReceipt[] = []
        for (const it of steps) {
          if (it.kind === 'post') line.post(it.amount)
          else if (it.kind === 'issue') {
            line.issue()
            const last = line.from.unacked.at(-1)
            if (last !== undefined && last !== sent.at(-1)) sent.push(last)
          } else if (it.kind === 'ack') line.ack()
          else {
            const receipt = sent[it.which % Math.max(1, sent.length)]
            if (receipt !== undefined) expect(line.deliver(receipt).kind).not.toBe('equivocation')
          }
          line.check()
        }
        while (line.from.owed.length > 0 || line.from.unacked.length > 0) {
          line.issue()
          for (const receipt of line.from.unacked) line.deliver(receipt)
          line.ack()
          line.check()
        }
        expect(line.to.cumulative).toBe(line.posted)
        expect(line.from.acked?.receipt.receipt.seq ?? 0).toBe(line.from.seq)
      }),
      { numRuns: 200 }
    )
  })

  it('encodes receipts canonically and detects tampering', async () => {
    const line = new ChannelPair()
    line.post(5n)
    line.issue()
    const [signed] = line.from.unacked
    if (signed === undefined) throw new Error('no receipt was issued')
    expect(signReceipt(signed.receipt, payer)).toEqual(signed)
    await fc.assert(
      fc.property(fc.nat(signed.body.length - 1), fc.integer({ min: 32, max: 126 }), (at, code) => {
        const changed = signed.body.slice(0, at) + String.fromCharCode(code) + signed.body.slice(at + 1)
        fc.pre(changed !== signed.body)
        expect(() => openReceipt(changed, signed.signature, payee)).toThrow('invalid receipt')
      }),
      { numRuns: 300 }
    )
    expect(() => openReceipt(signed.body.replace('"payer"', ' "payer"'), signed.signature, payee)).toThrow('canonical')
    expect(() => openReceipt('x'.repeat(200_000), signed.signature, payee)).toThrow('are allowed')
  })

  it('rejects a receipt with too many keys, objects or arrays', () => {
    const names = Object.fromEntries(Array.from({ length: 1000 }, (_, i) => [`name${i}`, 0]))
    for (const many of [names, Array(1000).fill({}), Array(1000).fill([])])
      expect(() => openReceipt(JSON.stringify(many), '', payee)).toThrow('too many parts')
  })

  it('rejects arrays of anything but hold ids', () => {
    const hold = `"${'a'.repeat(32)}"`
    for (const list of ['[689e280,689e280]', `[${hold},689e280]`, `{"covers":[${hold}],"more":["a","b"]}`])
      expect(() => openReceipt(list, '', payee)).toThrow('something else than holds')
  })

  it('bounds holds per receipt and unacknowledged receipts', () => {
    const line = new ChannelPair()
    for (let i = 0; i < MAX_COVERS + 1; i++) line.post(1n)
    line.issue()
    expect(line.from.owed).toHaveLength(1)
    expect(line.from.unacked[0]?.receipt.covers).toHaveLength(MAX_COVERS)
    for (let i = 0; i < MAX_UNACKED + 5; i++) {
      line.post(1n)
      line.issue()
    }
    expect(line.from.unacked).toHaveLength(MAX_UNACKED)
    expect(line.from.owed.length).toBeGreaterThan(0)
  })

  const forged = (change: Partial<Receipt>, by = payer): SignedReceipt =>
    signReceipt(
      {
        payer: 'payer',
        payee: 'payee',
        channel: channelId('payer', 'payee'),
        seq: 1,
        cumulative: 5n,
        prevHash: '0'.repeat(64),
        covers: [id(1)],
        ledger: LEDGER,
        ...change
      },
      by
    )

  it('rejects inconsistent receipts with a specific code', () => {
    const line = new ChannelPair()
    line.post(5n)
    for (const [change, code] of [
      [{ cumulative: 4n }, 'UNDERPAID'],
      [{ cumulative: 6n }, 'WRONG_SUM'],
      [{ seq: 2 }, 'GAP'],
      [{ prevHash: 'b'.repeat(64) }, 'GAP'],
      [{ payee: 'other', channel: channelId('payer', 'other') }, 'NOT_OURS']
    ] as const)
      expect(line.deliver(forged(change)), code).toMatchObject({ kind: 'refused', code })
    expect(line.to.seq).toBe(0)
    expect(line.deliver(forged({})).kind).toBe('accepted')
    expect(line.deliver(forged({})).kind).toBe('repeated')
    const untrusted = forged({}, namedSigner('stranger'))
    expect(() => openReceipt(untrusted.body, untrusted.signature, payee)).toThrow('signature')
  })

  it('produces an equivocation proof that verifies offline', async () => {
    const key = await generateKeyPairFromSeed('Ed25519', new Uint8Array(32).fill(3))
    const self = peerIdFromPrivateKey(key).toString()
    const signer = nodeSigner(self, key.raw)
    const make = (cumulative: bigint, seq = 1, prevHash = '0'.repeat(64)): SignedReceipt =>
      signReceipt(
        {
          payer: self,
          payee: 'payee',
          channel: channelId(self, 'payee'),
          seq,
          cumulative,
          prevHash,
          covers: [id(seq)],
          ledger: LEDGER
        },
        signer
      )
    const first = takeReceipt(newPayeeChannel(self, 'payee'), make(5n), () => undefined)
    if (first.kind !== 'accepted') throw new Error('the first receipt was not taken')
    const ofOtherChannel = signReceipt({ ...make(6n).receipt, channel: 'd'.repeat(64) }, signer)
    for (const second of [make(6n), make(9n, 2, 'c'.repeat(64)), ofOtherChannel]) {
      const taken = takeReceipt(first.channel, second, () => undefined)
      if (taken.kind !== 'equivocation') throw new Error(`it was ${taken.kind}`)
      const [one, other] = [taken.proof.first, taken.proof.second].map(({ body, signature }) =>
        openReceipt(body, signature, { verify: verifySignature })
      )
      expect([one?.receipt.payer, other?.hash]).toEqual([self, second.hash])
    }
    expect(takeReceipt(first.channel, make(9n, 2, first.channel.hash), () => undefined).kind).toBe('accepted')
  })

  it("accepts only the payee's countersignature on an issued receipt", () => {
    const line = new ChannelPair()
    line.post(5n)
    line.issue()
    const [issued] = line.from.unacked
    if (issued === undefined) throw new Error('no receipt was issued')
    const ack = { seq: 1, hash: issued.hash, signature: signAck(issued.hash, payee) }
    expect(() => acknowledge(line.from, { ...ack, signature: signAck(issued.hash, payer) }, payer)).toThrow(
      'not signed by payee'
    )
    expect(() => acknowledge(line.from, { ...ack, hash: 'd'.repeat(64) }, payer)).toThrow('hash')
    expect(() => acknowledge(line.from, { ...ack, seq: 2 }, payer)).toThrow('never issued')
    const after = acknowledge(line.from, ack, payer)
    expect(after).toMatchObject({ unacked: [], acked: { signature: ack.signature } })
    expect(acknowledge(after, ack, payer)).toBe(after)
  })

  it("restores a payee's lost state only from its own countersignature", () => {
    const line = new ChannelPair()
    line.post(5n)
    line.issue()
    line.deliver(line.from.unacked[0] as SignedReceipt)
    line.ack()
    const acked = line.from.acked
    if (acked === undefined) throw new Error('nothing is acknowledged')
    const fresh = newPayeeChannel('payer', 'payee')
    expect(restoreFromAck(fresh, acked.receipt, signAck(acked.receipt.hash, payer), payee)).toBeUndefined()
    expect(restoreFromAck(fresh, acked.receipt, acked.signature, payee)).toMatchObject({
      seq: 1,
      cumulative: 5n,
      hash: acked.receipt.hash
    })
  })

  it('carries over a balance that predates receipts', () => {
    const line = new ChannelPair()
    line.posted = 100n
    line.from = owe(line.from, [carriedOver('payer', 'payee', 0, 100n)])
    line.issue()
    expect(line.deliver(line.from.unacked[0] as SignedReceipt)).toMatchObject({ kind: 'accepted', amount: 100n })
  })
})
