import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import type { Command } from 'commander'
import { type Checkpoint, signedBalances } from '../../ledger/checkpoint.ts'
import { NightshiftError } from '../../model/errors.ts'
import { counted, shortPeer } from '../../model/labels.ts'
import { dataDirectory } from '../../util/paths.ts'
import { saveToUserPath } from '../../fs/replace-file.ts'
import { localCoordinatorDirs, findCoordinator } from '../../sdk/client/connect.ts'
import { coordinatorCommands, type Run } from '../options.ts'
import { type CommandOptions, EXIT, type OutCommand, printResult, saveOrPrint, say } from '../output.ts'
import { verifyFile, verifyDirectory } from './ledger-verify.ts'
import { confirmed } from '../prompt.ts'
import { repairNodeData } from '../../node/ledger-repair.ts'
import { quoted } from '../../model/shell-word.ts'

export function define(ledger: Command, run: Run): void {
  const command = coordinatorCommands(ledger)
  command('verify [file]', "verify an exported journal or a node's data directory (read-only)")
    .option('--checkpoint <file>', 'checkpoint that the journal must start from or contain')
    .action(run(verify))
  command('checkpoint', 'create a signed checkpoint of the current balances')
    .option('--out <file>', 'save the checkpoint and balances to this file')
    .action(run(checkpoint))
  command('export', "export the running coordinator's journal, one entry per line")
    .requiredOption('--out <file|->', 'output file')
    .option('--since-checkpoint', 'start at the last checkpoint')
    .action(run(exportJournal))
  command('adopt-receipts', "recover payments from workers' receipts after a disk loss or restore")
    .option('--yes', 'skip the confirmation')
    .action(run(adoptReceipts))
  command('repair', "rebuild a stopped node's database from its mirror")
    .option('--yes', 'skip the confirmation')
    .action(run(repair))
}

async function verify(
  file: string | undefined,
  command: CommandOptions & { readonly checkpoint?: string }
): Promise<number> {
  // Ignoring the option would report a directory rolled back past the checkpoint as intact.
  if (file === undefined && command.checkpoint !== undefined)
    throw new NightshiftError('NS_E_USAGE', '--checkpoint is for an exported journal, and none is named', {
      remedy: 'nightshift ledger export --out FILE, then: nightshift ledger verify FILE --checkpoint CHECKPOINT'
    })
  return file === undefined
    ? await verifyDirectory(dirOf(command.data), command.output)
    : await verifyFile(file, command.checkpoint, command.output)
}

/** The given data directory, or the coordinator's. The node need not be running. */
function dirOf(data: string | undefined): string {
  return (
    data ?? localCoordinatorDirs().find(dataDir => existsSync(join(dataDir, 'mirror'))) ?? dataDirectory('coordinator')
  )
}

async function checkpoint(command: OutCommand): Promise<void> {
  const { out } = command
  const api = await findCoordinator(command.data)
  const taken = await api.post<Checkpoint>('/v1/wallet/checkpoint')
  if (out !== undefined)
    await saveToUserPath(out, async () => Readable.from(`${JSON.stringify(await api.get('/v1/wallet/checkpoint'))}\n`))
  printResult(
    command.output,
    taken,
    `checkpoint at entry ${taken.seq}: balances ${signedBalances(taken)}`,
    out !== undefined &&
      `  it is in ${out}, with the balances it vouches for; ` +
        `check what comes after it with: nightshift ledger verify FILE --checkpoint ${quoted(out)}`
  )
}

async function exportJournal(
  command: CommandOptions & { readonly out: string; readonly sinceCheckpoint?: boolean }
): Promise<void> {
  const { out } = command
  const since = command.sinceCheckpoint === true ? '?since=checkpoint' : ''
  const api = await findCoordinator(command.data)
  await saveOrPrint(out, async () => await api.stream(`/v1/wallet/journal${since}`))
  if (out !== '-')
    printResult(
      command.output,
      { out },
      `the journal is in ${out}; check it anywhere with: nightshift ledger verify ${quoted(out)}`
    )
}

interface ConfirmedCommand extends CommandOptions {
  readonly yes?: boolean
}

async function adoptReceipts(command: ConfirmedCommand): Promise<number> {
  const client = await findCoordinator(command.data)
  const { condition } = await client.get<{ condition?: { text: string } }>('/v1/computing/status')
  if (condition !== undefined) {
    const question =
      `${condition.text}\n` +
      'Book what the workers hold receipts for? Do so only when no other process runs with this identity.'
    if (!(await confirmed(command, question))) return EXIT.error
  }
  const { adopted } = await client.post<{ adopted: readonly { worker: string; seq: number; receipted: string }[] }>(
    '/v1/wallet/adopt_receipts',
    {}
  )
  printResult(
    command.output,
    { adopted },
    ...adopted.map(
      ({ worker, seq, receipted }) => `adopted receipt ${seq} to ${shortPeer(worker)}: ${receipted} BYC in all`
    )
  )
  return EXIT.done
}

async function repair(command: ConfirmedCommand): Promise<number> {
  const dataDir = dirOf(command.data)
  const question = `The database in ${dataDir} is rebuilt from its mirror; the present one is kept beside it. Continue?`
  if (!(await confirmed(command, question))) return EXIT.error
  const { database, archiveFiles } = await repairNodeData(dataDir, say)
  printResult(
    command.output,
    { ...database, archiveFiles },
    ...('kept' in database
      ? [
          `repaired up to batch ${database.batch}: snapshot ${database.snapshot} ` +
            `and ${database.batches} batches after it`,
          `  the damaged database is kept in ${database.kept}`
        ]
      : [`the database is intact up to batch ${database.batch}, and has more than the mirror: it stays as it is`]),
    archiveFiles > 0 &&
      `  ${counted(archiveFiles, 'damaged or missing file')} of the archive replaced by the other copy`
  )
  say('start the node again')
  return EXIT.done
}
