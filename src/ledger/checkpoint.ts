import { hash } from 'node:crypto'
import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { NightshiftError } from '../model/errors.ts'
import { closed, Count, PeerId, Sha256 } from '../model/files.ts'
import type { Signer } from '../model/services.ts'
import { isSignedBy, signDocument } from '../protocol/signed-document.ts'
import { type Account, type Hold, isUnused } from './accounts.ts'
import type { EntryPosition } from './journal-entry.ts'

const CheckpointSchema = Type.Object(
  {
    seq: Count,
    hash: Sha256,
    balancesHash: Sha256,
    at: Type.Number(),
    peer: PeerId,
    signature: Type.String({ pattern: '^([0-9a-f]{2}){1,256}$' })
  },
  closed
)

/** Data format 1 signed a Merkle root over the balances. Such checkpoints live on in journals and archives. */
const Format1Schema = Type.Object(
  { ...Type.Omit(CheckpointSchema, ['balancesHash']).properties, accountsRoot: Sha256 },
  closed
)

/**
 * A node's signed statement that after entry `seq`, whose hash is `hash`, its
 * ledger came to `balancesHash`. Later entries can be checked from here, without
 * the earlier ones.
 */
export type Checkpoint = Readonly<Static<typeof CheckpointSchema> | Static<typeof Format1Schema>>

export function signCheckpoint(
  head: EntryPosition,
  accounts: Iterable<Account>,
  holds: Iterable<Hold>,
  at: number,
  signer: Signer
): Checkpoint {
  const fields = { seq: head.seq, hash: head.hash, balancesHash: balancesHash(accounts, holds), at, peer: signer.self }
  return { ...fields, signature: signDocument('checkpoint', fields, signer) }
}

/**
 * Validates a checkpoint's schema and signature. The caller decides whether to trust the signer.
 * @throws NS_E_LEDGER if invalid
 */
export function openCheckpoint(given: unknown, signer: Pick<Signer, 'verify'>): Checkpoint {
  const value = withoutAlias(given)
  if (!Value.Check(CheckpointSchema, value) && !Value.Check(Format1Schema, value))
    throw new NightshiftError('NS_E_LEDGER', 'not a journal checkpoint')
  const { signature, ...fields } = value
  if (!isSignedBy(value.peer, 'checkpoint', fields, signature, signer))
    throw new NightshiftError('NS_E_LEDGER', `the checkpoint at entry ${value.seq} is not what ${value.peer} signed`)
  return value
}

/** The API repeats `balancesHash` under its earlier name, which is not signed. */
function withoutAlias(value: unknown): unknown {
  const { accountsRoot: alias, ...checkpoint } = (value ?? {}) as Record<string, unknown>
  return alias === checkpoint.balancesHash ? checkpoint : value
}

export function signedBalances(checkpoint: Checkpoint): string {
  return 'accountsRoot' in checkpoint ? checkpoint.accountsRoot : checkpoint.balancesHash
}

export function matchesBalances(checkpoint: Checkpoint, accounts: Iterable<Account>, holds: Iterable<Hold>): boolean {
  return signedBalances(checkpoint) === ('accountsRoot' in checkpoint ? accountsRoot : balancesHash)(accounts, holds)
}

/** Hex hash over all accounts in use and all open holds, one line for each. */
export function balancesHash(accounts: Iterable<Account>, holds: Iterable<Hold>): string {
  return hash('sha256', balanceLines(accounts, holds).join('\n'))
}

function accountsRoot(accounts: Iterable<Account>, holds: Iterable<Hold>): string {
  let level = balanceLines(accounts, holds).map(line => hash('sha256', `\0${line}`))
  while (level.length > 1)
    level = level.flatMap((left, i, all) => {
      if (i % 2 === 1) return []
      const right = all[i + 1]
      return right === undefined ? left : hash('sha256', `\x01${left}${right}`)
    })
  return level[0] ?? hash('sha256', '')
}

function balanceLines(accounts: Iterable<Account>, holds: Iterable<Hold>): readonly string[] {
  const lines: string[] = []
  for (const account of accounts) {
    const { id, debitsPending, debitsPosted, creditsPending, creditsPosted } = account
    if (!isUnused(account))
      lines.push(`account ${JSON.stringify(id)} ${debitsPending} ${debitsPosted} ${creditsPending} ${creditsPosted}`)
  }
  for (const { id, debit, credit, amount } of holds)
    lines.push(`hold ${JSON.stringify(id)} ${JSON.stringify(debit)} ${JSON.stringify(credit)} ${amount}`)
  return lines.sort()
}

export const CHECKPOINT_ENTRIES = 10_000
/** Idle time after which a checkpoint is due. */
export const CHECKPOINT_IDLE_MS = 60 * 60_000

export function checkpointIsDue(
  ledger: {
    readonly head: Pick<EntryPosition, 'seq'>
    readonly lastAt: number
    readonly checkpoint: Checkpoint | undefined
  },
  now: number,
  every = CHECKPOINT_ENTRIES
): boolean {
  const since = ledger.head.seq - (ledger.checkpoint?.seq ?? 0)
  return since >= every || (since > 0 && now - ledger.lastAt >= CHECKPOINT_IDLE_MS)
}
