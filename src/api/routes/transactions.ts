import { type Static, Type } from '@sinclair/typebox'
import type { LedgerAccess } from '../../coordinator/access/ledger.ts'
import { escrowAccount, userAccount } from '../../ledger/accounts.ts'
import type { Orderings } from '../../service/sorting.ts'

/** Only this many of the newest ledger entries are read. */
const MAX_ENTRIES = 10_000

const Entity = { type: Type.String(), id: Type.String(), name: Type.String() }
export const Transaction = Type.Object(
  {
    id: Type.String(),
    createdAt: Type.String({ format: 'date-time' }),
    accountFrom: Type.String(),
    accountTo: Type.String(),
    amount: Type.Number({ description: 'ByteChips' }),
    transactionType: Type.String({ description: 'payment, refund, topup or coupon; with "net" also reservation' }),
    relatedEntity: Type.Object(Entity),
    relatedEntityData: Type.Object({
      ...Entity,
      jobName: Type.String(),
      jobId: Type.String(),
      jobTemplate: Type.String(),
      description: Type.String(),
      currency: Type.String(),
      currencyAmount: Type.Number(),
      exchangeRate: Type.Number(),
      couponCode: Type.String()
    }),
    notes: Type.String(),
    transactionData: Type.String(),
    hash: Type.String(),
    description: Type.String(),
    balance: Type.Number({ description: 'ByteChips in the account after it' })
  },
  { description: 'A transfer of ByteChips' }
)

export type TransactionView = Static<typeof Transaction>

export const TRANSACTION_ORDERINGS: Orderings<TransactionView> = {
  createdAt: row => row.createdAt,
  amount: row => row.amount,
  transactionType: row => row.transactionType
}

/**
 * A user's transactions, newest first. A job pays its whole budget into escrow, and what it did not spend is refunded.
 * @param net merges the rows of each job into one
 */
export async function transactionsOf(
  ledger: LedgerAccess,
  userId: string,
  net = false
): Promise<readonly TransactionView[]> {
  const own = userAccount(userId)
  const rows = await transfersOf(ledger, own)
  return net ? netByJob(ledger, own, rows) : rows
}

/** A job's row takes the place of its newest transfer. It is a `reservation` while the escrow account holds money. */
function netByJob(ledger: LedgerAccess, own: string, rows: readonly TransactionView[]): readonly TransactionView[] {
  const groups = new Map<string, { readonly newest: TransactionView; readonly change: number }>()
  for (const row of rows) {
    const key = row.relatedEntity.id || row.id
    const { newest = row, change = 0 } = groups.get(key) ?? {}
    groups.set(key, { newest, change: rounded(change + (row.accountTo === own ? row.amount : -row.amount)) })
  }
  let balance = rows[0]?.balance ?? 0
  return [...groups.values()].map(({ newest, change }) => {
    const row = { ...newest, balance, amount: Math.abs(change) }
    balance = rounded(balance - change)
    // A refund stays one if its payment is older than the entries that were read.
    if (row.relatedEntity.id === '' || change > 0) return row
    const escrow = escrowAccount(row.relatedEntity.id)
    return {
      ...row,
      accountFrom: own,
      accountTo: escrow,
      transactionType: Number(ledger.account(escrow).balance) > 0 ? 'reservation' : 'payment',
      relatedEntityData: { ...row.relatedEntityData, description: '' },
      notes: '',
      description: ''
    }
  })
}

async function transfersOf(ledger: LedgerAccess, own: string): Promise<readonly TransactionView[]> {
  let balance = Number(ledger.account(own).balance)
  const found: TransactionView[] = []
  for (const { seq, at, transfers } of await ledger.transactions(MAX_ENTRIES, own)) {
    for (const [i, { kind, debit, credit, amount: text, ref }] of transfers.entries()) {
      if (kind !== 'direct' && kind !== 'post') continue
      const [amount, { job = '', note = '' }] = [Number(text), ref]
      const coupon = /^coupon (.*)$/.exec(note)?.[1] ?? ''
      const entity = { type: job === '' ? '' : 'job', id: job, name: '' }
      found.push({
        id: `${seq}.${i}`,
        createdAt: new Date(at).toISOString(),
        accountFrom: debit,
        accountTo: credit,
        amount,
        transactionType: job !== '' ? (debit === own ? 'payment' : 'refund') : coupon === '' ? 'topup' : 'coupon',
        relatedEntity: entity,
        relatedEntityData: {
          ...entity,
          jobName: '',
          jobId: job,
          jobTemplate: '',
          description: note,
          currency: '',
          currencyAmount: 0,
          exchangeRate: 0,
          couponCode: coupon
        },
        notes: note,
        transactionData: '',
        hash: '',
        description: note,
        balance
      })
      // Entries are newest first.
      balance = rounded(credit === own ? balance - amount : balance + amount)
    }
  }
  return found
}

/** Removes floating-point error. */
const rounded = (byc: number): number => Math.round(byc * 1e9) / 1e9

export function csvOf(transactions: readonly TransactionView[]): string {
  const rows = transactions.map(row => {
    const { id, createdAt, accountFrom, accountTo, amount, transactionType, relatedEntity, notes, balance } = row
    const fields = [id, createdAt, accountFrom, accountTo, amount, transactionType, relatedEntity.id, notes, balance]
    return fields.map(csvField).join(',')
  })
  return ['id,time,from,to,amount,type,job,notes,balance', ...rows, ''].join('\r\n')
}

/** Quotes a CSV field and guards against formula injection. */
function csvField(value: string | number): string {
  const text = String(value)
  const safe = typeof value === 'string' && /^[=+@\t-]/.test(text) ? `'${text}` : text
  return /[",\r\n]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe
}
