import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { loadRecords } from '../worker/billing/coordinator-records.ts'
import { INCARNATION, UNKNOWN_RECEIPTS } from '../coordinator/tables.ts'
import { FORMAT_1_INCARNATION } from '../kernel/migrations/format-1.ts'
import { type CheckedJournal, checkJournal, type KnownLedger } from '../ledger/check-journal.ts'
import { balancesHash } from '../ledger/checkpoint.ts'
import { journalLines, openBalancesLine } from '../ledger/journal-lines.ts'
import { openReceipt } from '../ledger/payment-receipt.ts'
import { loadLedger, sourceOf } from '../ledger/stored-ledger.ts'
import { formatByc } from '../model/bytechip.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { loadIdentity } from '../network/identity.ts'
import { checkDataDir, storeDirs } from './data-dir.ts'
import { mirroredRecords } from './data-format.ts'
import { verifySignature } from '../protocol/signing.ts'
import { archiveDirs, checkArchive, readJournalArchive } from '../storage/journal-archive.ts'
import { checkMirror, mirroredValues } from '../storage/mirror-files.ts'
import { checkDatabase } from '../storage/repair.ts'
import { readUntrustedLines, readUserTextFile } from '../fs/read-text.ts'

/** Verifies any peer's signature; needs no identity. */
const VERIFIER = { verify: verifySignature }

export interface LedgerFindings {
  readonly ahead: readonly ReceiptAhead[]
  readonly archive: Awaited<ReturnType<typeof checkArchive>>
  readonly journal: Awaited<ReturnType<typeof checkStoredJournal>>
}

export interface ReceiptFindings {
  readonly receipts: { readonly coordinators: number; readonly receipted: string } | { readonly error: string }
}

/** @throws NS_E_LEDGER if the exported journal is invalid or contradicts the checkpoint file */
export async function checkJournalFile(file: string, checkpoint?: string) {
  const known = checkpoint === undefined ? undefined : await readCheckpoint(checkpoint)
  const journal = await checkJournal(ledgerFileLines(file), VERIFIER, known)
  return { ...summarizeJournal(journal), unsigned: journal.unsigned }
}

/** Checks a node's database, mirror, and ledger or receipts. Read-only, so the node may be running. */
export async function checkNodeData(dataDir: string) {
  const hasMirror = existsSync(join(dataDir, 'mirror'))
  if (!hasMirror && !existsSync(join(dataDir, 'state')))
    throw new NightshiftError('NS_E_CONFIG', `there is no node's data in ${dataDir}`, {
      remedy: 'specify its data directory with --data'
    })
  if (!hasMirror)
    throw new NightshiftError('NS_E_CONFIG', `the data in ${dataDir} has no mirror to check it with`, {
      remedy: 'start the node: it makes a new mirror from its database'
    })
  await checkDataDir(dataDir)
  // otherwise a new key would be generated and every signature would look invalid
  if (!existsSync(join(dataDir, 'identity.key')))
    throw new NightshiftError('NS_E_CONFIG', `the data in ${dataDir} has no identity.key to check it with`, {
      remedy: 'restore the identity.key of this node'
    })
  const { dir, mirrorDir } = storeDirs(dataDir)
  const database = await checkDatabase(dir)
  const { peerId } = await loadIdentity(dataDir)
  const mirror = await checkMirror(
    mirrorDir,
    ({ peer, bytes, signature }) => peer === peerId && verifySignature(peer, bytes, signature)
  )
  const money = (await isWorkerData(mirrorDir))
    ? await checkWorkerReceipts(mirrorDir, peerId)
    : await checkCoordinatorLedger(dataDir, peerId)
  const isLost = database.state === 'damaged' || database.state === 'absent'
  const isRepairable = isLost || ('archive' in money && money.archive.damages.length > 0)
  const isConsistent =
    'receipts' in money ? !('error' in money.receipts) : money.ahead.length === 0 && !('error' in money.journal)
  return { ok: isConsistent && !isRepairable && mirror.damages.length === 0, isRepairable, database, mirror, money }
}

async function readCheckpoint(file: string): Promise<KnownLedger> {
  const text = await readUserTextFile(file)
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch (error) {
    throw new NightshiftError('NS_E_LEDGER', `${file} contains no checkpoint: ${errorMessage(error)}`)
  }
  return openBalancesLine(value, VERIFIER)
}

/** A checkpoint with the balances of a million accounts is one line. */
const MAX_LINE_CHARS = 128 * 1024 ** 2

export function ledgerFileLines(file: string): AsyncIterable<string> {
  return readUntrustedLines(file, MAX_LINE_CHARS, 'NS_E_LEDGER')
}

/**
 * Only a coordinator stores an incarnation, as its first write. An unreadable mirror is reported as corrupt either
 * way.
 */
async function isWorkerData(mirrorDir: string): Promise<boolean> {
  const lacks = async (key: string) => (await mirroredValues(mirrorDir, key).catch(() => undefined))?.size === 0
  return (await lacks(INCARNATION.key)) && (await lacks(FORMAT_1_INCARNATION))
}

async function checkCoordinatorLedger(dataDir: string, peerId: string): Promise<LedgerFindings> {
  const archive = await checkArchive(archiveDirs(dataDir))
  const journal = await checkStoredJournal(dataDir, peerId)
  const ahead = await receiptsAhead(storeDirs(dataDir).mirrorDir)
  return { ahead, archive, journal }
}

/** Verifies the archived and mirrored journal as one chain, and that replaying it yields the stored balances. */
async function checkStoredJournal(
  dataDir: string,
  peerId: string
): Promise<ReturnType<typeof summarizeJournal> | { readonly error: string }> {
  try {
    const source = sourceOf(await mirroredValues(storeDirs(dataDir).mirrorDir, 'ledger/'))
    const ledger = await loadLedger(source, { self: peerId, ...VERIFIER })
    const journal = await checkJournal(journalLines(source, readJournalArchive(archiveDirs(dataDir))), VERIFIER)
    if (journal.head.hash !== ledger.head.hash)
      throw new Error(`its last entry is ${journal.head.seq}, the head is entry ${ledger.head.seq}`)
    const computed = balancesHash(journal.accounts.values(), journal.holds.values())
    if (computed !== balancesHash(ledger.accounts(), ledger.holds()))
      throw new Error('the stored balances do not match its entries')
    for (const peer of journal.signers)
      if (peer !== peerId) throw new Error(`one of its checkpoints is signed by ${peer}`)
    return summarizeJournal(journal)
  } catch (error) {
    return { error: errorMessage(error) }
  }
}

function summarizeJournal({ entries, from, head, totals, checkpoints, signers }: CheckedJournal) {
  return { from, entries, head: head.hash, issued: formatByc(totals.issued), checkpoints, signers: [...signers] }
}

interface ReceiptAhead {
  readonly worker: string
  readonly seq: number
  readonly receipted: string
}

/** This coordinator's receipts that workers have presented but that are missing from its ledger. */
async function receiptsAhead(mirrorDir: string): Promise<readonly ReceiptAhead[]> {
  const values = await mirroredValues(mirrorDir, UNKNOWN_RECEIPTS.key('')).catch(() => new Map<string, string>())
  const ahead: ReceiptAhead[] = []
  for await (const [worker, { body, signature }] of UNKNOWN_RECEIPTS.entries(sourceOf(values))) {
    const { receipt } = openReceipt(body, signature, VERIFIER)
    ahead.push({ worker, seq: receipt.seq, receipted: formatByc(receipt.cumulative) })
  }
  return ahead
}

/** Verifies the coordinator's signature on each receipt a worker stores. */
async function checkWorkerReceipts(mirrorDir: string, self: string): Promise<ReceiptFindings> {
  try {
    const records = await loadRecords(self, VERIFIER, await mirroredRecords(mirrorDir))
    const receipted = formatByc([...records.values()].reduce((sum, { channel }) => sum + channel.cumulative, 0n))
    return { receipts: { coordinators: records.size, receipted } }
  } catch (error) {
    return { receipts: { error: errorMessage(error) } }
  }
}
