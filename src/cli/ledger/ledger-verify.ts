import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { INCARNATION, UNKNOWN_RECEIPTS } from '../../coordinator/tables.ts'
import { FORMAT_1_INCARNATION } from '../../kernel/migrations/format-1.ts'
import { type CheckedJournal, checkJournal, type KnownLedger } from '../../billing/ledger/check-journal.ts'
import { balancesHash } from '../../billing/ledger/checkpoint.ts'
import { journalLines, openBalancesLine } from '../../billing/ledger/journal-lines.ts'
import { openReceipt } from '../../billing/ledger/payment-receipt.ts'
import { loadLedger, sourceOf } from '../../billing/ledger/stored-ledger.ts'
import { formatByc } from '../../model/bytechip.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { counted } from '../../model/words.ts'
import { loadIdentity } from '../../network/identity.ts'
import { checkDataFolder, storeFolders } from '../../node/data-folder.ts'
import { mirroredRecords } from '../../node/data-format.ts'
import { verifySignature } from '../../protocol/signing.ts'
import { archiveFolders, checkArchive, readJournalArchive } from '../../storage/journal-archive.ts'
import { checkMirror, mirroredValues } from '../../storage/mirror-files.ts'
import { checkDatabase } from '../../storage/repair.ts'
import { loadRecords } from '../../worker/coordinator-records.ts'
import { givenLines, givenText } from '../user-input.ts'
import { EXIT, type Format, printResult, say } from '../output.ts'

/** Checks signatures of any peer, without an identity of its own. */
const VERIFIER = { verify: verifySignature }

/** Checks an exported journal. The exit code is 4 when it is not whole. */
export async function verifyFile(file: string, checkpoint: string | undefined, format: Format): Promise<number> {
  try {
    const known = checkpoint === undefined ? undefined : await readCheckpoint(checkpoint)
    const journal = await checkJournal(ledgerFileLines(file), VERIFIER, known)
    const figures = figuresOf(journal)
    printResult(
      format,
      { ok: true, ...figures, unsigned: journal.unsigned },
      `${file} is whole: ${figures.entries} entries${figures.from > 1 ? ` from entry ${figures.from} on` : ''}, ` +
        `${figures.issued} BYC issued, every credit has its debit`,
      ...figures.signers.map(peer => `  its checkpoints are signed by ${peer}`),
      ...(journal.unsigned === 0
        ? []
        : [`  no checkpoint signs its last ${journal.unsigned}: anybody can have added them`])
    )
    return EXIT.done
  } catch (error) {
    if (!(error instanceof NightshiftError) || error.code !== 'NS_E_LEDGER') throw error
    printResult(
      format,
      { ok: false, error: { code: error.code, message: error.message } },
      `${file} is not a whole journal: ${error.message}`
    )
    return EXIT.verification
  }
}

async function readCheckpoint(file: string): Promise<KnownLedger> {
  const text = await givenText(file)
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch (error) {
    throw new NightshiftError('NS_E_LEDGER', `${file} contains no checkpoint: ${errorMessage(error)}`)
  }
  return openBalancesLine(value, VERIFIER)
}

/** A checkpoint with the balances of a million accounts is one line. */
const MOST_LINE_CHARS = 128 * 1024 ** 2

export function ledgerFileLines(file: string): AsyncIterable<string> {
  return givenLines(file, MOST_LINE_CHARS, 'NS_E_LEDGER')
}

const DATABASE_TEXT = {
  whole: 'whole',
  'in use': 'in use by a running node, which checked it at its start',
  absent: 'ABSENT',
  damaged: 'DAMAGED'
}

/** Checks database, mirror, and the ledger or receipts of a node. The exit code is 4 when something is not whole. */
export async function verifyFolder(folder: string, format: Format): Promise<number> {
  const hasMirror = existsSync(join(folder, 'mirror'))
  if (!hasMirror && !existsSync(join(folder, 'state')))
    throw new NightshiftError('NS_E_CONFIG', `there is no node's data in ${folder}`, {
      remedy: 'name its folder with --data'
    })
  if (!hasMirror)
    throw new NightshiftError('NS_E_CONFIG', `the data in ${folder} has no mirror to check it with`, {
      remedy: 'start the node: it makes a new mirror from its database'
    })
  await checkDataFolder(folder)
  // else a new one would be made, and all that the node has signed would look damaged
  if (!existsSync(join(folder, 'identity.key')))
    throw new NightshiftError('NS_E_CONFIG', `the data in ${folder} has no identity.key to check it with`, {
      remedy: 'put that of the node back there'
    })
  const { dir, mirrorDir } = storeFolders(folder)
  const database = await checkDatabase(dir)
  const { peerId } = await loadIdentity(folder)
  const mirror = await checkMirror(
    mirrorDir,
    ({ peer, bytes, signature }) => peer === peerId && verifySignature(peer, bytes, signature)
  )
  const money = (await isWorkerData(mirrorDir))
    ? await checkWorkerReceipts(mirrorDir, peerId)
    : await checkCoordinatorLedger(folder, peerId)
  const isLost = database.state === 'damaged' || database.state === 'absent'
  const ok = money.ok && !isLost && mirror.damages.length === 0
  printResult(
    format,
    {
      ok,
      ...money.figures,
      database,
      mirror: { batch: mirror.position.n, snapshots: mirror.snapshots, damages: mirror.damages }
    },
    `database: ${DATABASE_TEXT[database.state]}${database.state === 'damaged' ? `: ${database.why}` : ''}`,
    'mirror: ' +
      `  ${wholeUnless(mirror.damages, `${counted(mirror.snapshots, 'snapshot')}, up to batch ${mirror.position.n}`)}`,
    ...money.lines
  )
  if (format !== 'json') {
    if (money.remedy !== undefined) say(`  what to do: ${money.remedy}`)
    if (isLost || money.isRepairable) say(`  what to do: nightshift ledger repair --data ${folder}`)
    else if (mirror.damages.length > 0) say('  what to do: start the node; it makes a new mirror from its database')
  }
  return ok ? EXIT.done : EXIT.verification
}

function wholeUnless(damages: readonly string[], details: string): string {
  return damages.length === 0 ? `whole, ${details}` : `DAMAGED: ${damages.join('; ')}`
}

/**
 * A coordinator counts its starts before anything else, a worker does not. An unreadable mirror is reported as damaged
 * either way.
 */
async function isWorkerData(mirrorDir: string): Promise<boolean> {
  const lacks = async (key: string) => (await mirroredValues(mirrorDir, key).catch(() => undefined))?.size === 0
  return (await lacks(INCARNATION.key)) && (await lacks(FORMAT_1_INCARNATION))
}

/** What a data folder says about the node's money, and whether that is right. */
interface MoneyCheck {
  readonly ok: boolean
  readonly figures: object
  readonly lines: readonly string[]
  readonly remedy?: string
  readonly isRepairable: boolean
}

async function checkCoordinatorLedger(folder: string, peerId: string): Promise<MoneyCheck> {
  const archive = await checkArchive(archiveFolders(folder))
  const journal = await checkStoredJournal(folder, peerId)
  const ahead = await receiptsAhead(storeFolders(folder).mirrorDir)
  const lines = [
    'error' in journal
      ? `journal:  DAMAGED: ${journal.error}`
      : `journal:  whole, ${journal.entries} entries, ${journal.issued} BYC issued, every credit has its debit`,
    ...ahead.map(
      ({ worker, seq, receipted }) =>
        `receipts: BEHIND: worker ${worker} has receipt ${seq} for ${receipted} BYC, ` +
        'signed by this coordinator and missing in this ledger'
    )
  ]
  if (archive.files > 0)
    lines.unshift(`archive:  ${wholeUnless(archive.damages, `${counted(archive.files, 'file')}, each twice`)}`)
  return {
    ok: ahead.length === 0 && archive.damages.length === 0 && !('error' in journal),
    figures: { ahead, archive, journal },
    lines,
    remedy:
      ahead.length === 0
        ? undefined
        : 'if another process runs with a newer ledger, keep that one; if not: nightshift ledger adopt-receipts',
    isRepairable: archive.damages.length > 0
  }
}

/**
 * Checks the archive and the mirrored part of the journal as one chain from the first entry on. The balances that
 * follow from it must be those stored.
 */
async function checkStoredJournal(
  folder: string,
  peerId: string
): Promise<ReturnType<typeof figuresOf> | { readonly error: string }> {
  try {
    const source = sourceOf(await mirroredValues(storeFolders(folder).mirrorDir, 'ledger/'))
    const ledger = await loadLedger(source, { self: peerId, ...VERIFIER })
    const journal = await checkJournal(journalLines(source, readJournalArchive(archiveFolders(folder))), VERIFIER)
    if (journal.head.hash !== ledger.head.hash)
      throw new Error(`its last entry is ${journal.head.seq}, the head is entry ${ledger.head.seq}`)
    const computed = balancesHash(journal.accounts.values(), journal.holds.values())
    if (computed !== balancesHash(ledger.accounts(), ledger.holds()))
      throw new Error('the balances stored are not those that its entries add up to')
    for (const peer of journal.signers)
      if (peer !== peerId) throw new Error(`one of its checkpoints is signed by ${peer}`)
    return figuresOf(journal)
  } catch (error) {
    return { error: errorMessage(error) }
  }
}

function figuresOf({ entries, from, head, totals, checkpoints, signers }: CheckedJournal) {
  return { from, entries, head: head.hash, issued: formatByc(totals.issued), checkpoints, signers: [...signers] }
}

interface ReceiptAhead {
  readonly worker: string
  readonly seq: number
  readonly receipted: string
}

/** Receipts of this coordinator that workers have shown and its ledger does not contain. */
async function receiptsAhead(mirrorDir: string): Promise<readonly ReceiptAhead[]> {
  const values = await mirroredValues(mirrorDir, UNKNOWN_RECEIPTS.key('')).catch(() => new Map<string, string>())
  const ahead: ReceiptAhead[] = []
  for await (const [worker, { body, signature }] of UNKNOWN_RECEIPTS.entries(sourceOf(values))) {
    const { receipt } = openReceipt(body, signature, VERIFIER)
    ahead.push({ worker, seq: receipt.seq, receipted: formatByc(receipt.cumulative) })
  }
  return ahead
}

/** Checks every receipt that a worker keeps, with its coordinator's signature. */
async function checkWorkerReceipts(mirrorDir: string, self: string): Promise<MoneyCheck> {
  try {
    const records = await loadRecords(self, VERIFIER, await mirroredRecords(mirrorDir))
    const receipted = formatByc([...records.values()].reduce((sum, { channel }) => sum + channel.cumulative, 0n))
    return {
      ok: true,
      figures: { receipts: { coordinators: records.size, receipted } },
      lines: [`receipts: whole, ${receipted} BYC of ${counted(records.size, 'coordinator')}`],
      isRepairable: false
    }
  } catch (error) {
    const message = errorMessage(error)
    return {
      ok: false,
      figures: { receipts: { error: message } },
      lines: [`receipts: DAMAGED: ${message}`],
      isRepairable: false
    }
  }
}
