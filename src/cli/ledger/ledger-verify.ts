import { NightshiftError } from '../../model/errors.ts'
import { counted } from '../../model/labels.ts'
import { EXIT, type Format, printResult, say } from '../output.ts'
import { checkJournalFile, checkNodeData, type LedgerFindings, type ReceiptFindings } from '../../node/ledger-check.ts'
import { quoted } from '../../model/shell-word.ts'

/** Verifies an exported journal. Exits with 4 if it is invalid. */
export async function verifyFile(file: string, checkpoint: string | undefined, format: Format): Promise<number> {
  try {
    const stats = await checkJournalFile(file, checkpoint)
    printResult(
      format,
      { ok: true, ...stats },
      `${file} is intact: ${stats.entries} entries${stats.from > 1 ? ` from entry ${stats.from} on` : ''}, ` +
        `${stats.issued} BYC issued, every credit has its debit`,
      ...stats.signers.map(peer => `  its checkpoints are signed by ${peer}`),
      ...(stats.unsigned === 0 ? [] : [`  no checkpoint signs its last ${stats.unsigned}: anybody can have added them`])
    )
    return EXIT.done
  } catch (error) {
    if (!(error instanceof NightshiftError) || error.code !== 'NS_E_LEDGER') throw error
    printResult(
      format,
      { ok: false, error: { code: error.code, message: error.message } },
      `${file} is not a valid journal: ${error.message}`
    )
    return EXIT.verification
  }
}

const DATABASE_TEXT = {
  whole: 'intact',
  'in use': 'in use by a running node, which checked it at its start',
  absent: 'ABSENT',
  damaged: 'DAMAGED'
}

/** Verifies a node's database, mirror, and ledger or receipts. Exits with 4 on any damage. */
export async function verifyDirectory(dir: string, format: Format): Promise<number> {
  const { ok, isRepairable, database, mirror, money } = await checkNodeData(dir)
  const batch = mirror.position.n
  printResult(
    format,
    { ok, ...money, database, mirror: { batch, snapshots: mirror.snapshots, damages: mirror.damages } },
    `database: ${DATABASE_TEXT[database.state]}${database.state === 'damaged' ? `: ${database.why}` : ''}`,
    `mirror:   ${integrityText(mirror.damages, `${counted(mirror.snapshots, 'snapshot')}, up to batch ${batch}`)}`,
    ...('receipts' in money ? [receiptsLine(money)] : ledgerLines(money))
  )
  if (format !== 'json') {
    if ('ahead' in money && money.ahead.length > 0)
      say(
        '  what to do: if another process runs with a newer ledger, keep that one; ' +
          'if not: nightshift ledger adopt-receipts'
      )
    if (isRepairable) say(`  what to do: nightshift ledger repair --data ${quoted(dir)}`)
    else if (mirror.damages.length > 0) say('  what to do: start the node; it makes a new mirror from its database')
  }
  return ok ? EXIT.done : EXIT.verification
}

function integrityText(damages: readonly string[], details: string): string {
  return damages.length === 0 ? `intact, ${details}` : `DAMAGED: ${damages.join('; ')}`
}

function ledgerLines({ archive, journal, ahead }: LedgerFindings): string[] {
  const lines = [
    'error' in journal
      ? `journal:  DAMAGED: ${journal.error}`
      : `journal:  intact, ${journal.entries} entries, ${journal.issued} BYC issued, every credit has its debit`,
    ...ahead.map(
      ({ worker, seq, receipted }) =>
        `receipts: BEHIND: worker ${worker} has receipt ${seq} for ${receipted} BYC, ` +
        'signed by this coordinator and missing in this ledger'
    )
  ]
  if (archive.files > 0)
    lines.unshift(`archive:  ${integrityText(archive.damages, `${counted(archive.files, 'file')}, each twice`)}`)
  return lines
}

function receiptsLine({ receipts }: ReceiptFindings): string {
  if ('error' in receipts) return `receipts: DAMAGED: ${receipts.error}`
  return `receipts: intact, ${receipts.receipted} BYC of ${counted(receipts.coordinators, 'coordinator')}`
}
