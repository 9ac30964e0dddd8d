import { describe, expect, it } from 'vitest'
import { UNACKED_RECEIPTS } from '../../../src/coordinator/tables.ts'
import { MINT, peerAccount, userAccount } from '../../../src/ledger/accounts.ts'
import type { Entry, Transfer } from '../../../src/ledger/journal-entry.ts'
import { EMPTY_LEDGER, Ledger } from '../../../src/ledger/ledger.ts'
import { channelId, NO_RECEIPT_HASH, signReceipt } from '../../../src/ledger/payment-receipt.ts'
import type { Write } from '../../../src/model/services.ts'
import { LedgerAudit } from '../world/ledger-audit.ts'
import { simulatedSigner } from '../world/signer.ts'

const SIGNER = simulatedSigner('c1')
const [FIRST, SECOND] = ['1'.repeat(32), '2'.repeat(32)] as const

/** A funded ledger with two holds for one worker, the first of them posted. */
function audited(): { readonly ledger: Ledger; readonly audit: LedgerAudit; readonly entries: readonly Entry[] } {
  const ledger = new Ledger(EMPTY_LEDGER)
  const hold = (holdId: string): Transfer => ({
    kind: 'hold',
    holdId,
    debit: userAccount('u'),
    credit: peerAccount('w1'),
    amount: 10n,
    ref: {}
  })
  const steps: readonly Transfer[] = [
    { kind: 'direct', debit: MINT, credit: userAccount('u'), amount: 100n, ref: {} },
    hold(FIRST),
    hold(SECOND),
    { kind: 'post', holdId: FIRST, ref: {} }
  ]
  const entries = steps.map((step, i) => {
    const { entry } = ledger.apply({ key: `step ${i}`, at: i, incarnation: 1, transfers: [step] })
    if (entry === undefined) throw new Error('a step did nothing')
    return entry
  })
  const audit = new LedgerAudit('c1')
  for (const entry of entries) audit.onEntry(entry)
  return { ledger, audit, entries }
}

function receipt(
  seq: number,
  cumulative: bigint,
  covers: readonly string[],
  prevHash = NO_RECEIPT_HASH
): { readonly writes: readonly Write[]; readonly hash: string } {
  const { body, signature, hash } = signReceipt(
    {
      payer: 'c1',
      payee: 'w1',
      channel: channelId('c1', 'w1'),
      seq,
      cumulative,
      prevHash,
      covers,
      ledger: { seq: 4, hash: '0'.repeat(64) }
    },
    SIGNER
  )
  return { writes: [UNACKED_RECEIPTS.put(['w1', seq], { body, signature })], hash }
}

describe('ledger invariant checks', () => {
  it('accept a valid ledger and receipt', () => {
    const { ledger, audit } = audited()
    audit.onTurn(ledger)
    audit.onReceipts(receipt(1, 10n, [FIRST]).writes, SIGNER)
  })

  it('detect a missing, duplicate or modified entry', () => {
    const { audit, entries } = audited()
    const [, , third, last] = entries as [Entry, Entry, Entry, Entry]
    expect(() => {
      audit.onEntry(last)
    }).toThrow(/I6/)
    const fresh = new LedgerAudit('c1')
    expect(() => {
      fresh.onEntry(third)
    }).toThrow(/I6/)
    for (const entry of entries.slice(0, 3)) fresh.onEntry(entry)
    expect(() => {
      fresh.onEntry({ ...last, at: 99 })
    }).toThrow(/I6/)
  })

  it('detect a ledger ahead of its journal', () => {
    const { ledger, audit } = audited()
    ledger.apply({ key: 'more', at: 5, incarnation: 1, transfers: [{ kind: 'void', holdId: SECOND, ref: {} }] })
    expect(() => {
      audit.onTurn(ledger)
    }).toThrow(/I6 the head/)
  })

  it.each([
    ['leaves one out', 2, 10n, [FIRST], /I7 receipts are a chain/],
    ['covers what is not posted', 1, 10n, [SECOND], /I7 a receipt covers/],
    ['covers nothing it adds', 1, 10n, [], /I7 a receipt adds/]
  ] as const)('detect a receipt that %s', (_, seq, cumulative, covers, what) => {
    const { audit } = audited()
    expect(() => {
      audit.onReceipts(receipt(seq, cumulative, covers).writes, SIGNER)
    }).toThrow(what)
  })

  it('detect a hold covered by two receipts', () => {
    const { audit } = audited()
    const { writes, hash } = receipt(1, 10n, [FIRST])
    audit.onReceipts(writes, SIGNER)
    expect(() => {
      audit.onReceipts(receipt(2, 20n, [FIRST], hash).writes, SIGNER)
    }).toThrow(/I7 a receipt covers/)
  })
})
