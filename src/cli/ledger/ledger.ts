import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import type { Command } from 'commander'
import { type Checkpoint, signedBalances } from '../../billing/ledger/checkpoint.ts'
import { NightshiftError } from '../../model/errors.ts'
import { counted, shortPeer } from '../../model/words.ts'
import { checkDataFolder, storeFolders } from '../../node/data-folder.ts'
import { archiveFolders, repairArchive } from '../../storage/journal-archive.ts'
import { checkMirror } from '../../storage/mirror-files.ts'
import { checkDatabase, repairFromMirror } from '../../storage/repair.ts'
import { dataFolder } from '../../util/paths.ts'
import { saveNamed } from '../../fs/replace-file.ts'
import { coordinatorFolders, findCoordinator } from '../../sdk/client/connect.ts'
import { addCommand, type Run, withCoordinator } from '../options.ts'
import { type CommandOptions, EXIT, printResult, saveOrPrint, say } from '../output.ts'
import { verifyFile, verifyFolder } from './ledger-verify.ts'
import { confirmed } from '../prompt.ts'

export function define(ledger: Command, run: Run): void {
  const command = (spec: string, description: string): Command => withCoordinator(addCommand(ledger, spec, description))
  command(
    'verify [file]',
    'check an exported journal, or the whole data folder of a coordinator or worker; changes nothing'
  )
    .option('--checkpoint <file>', 'what the journal in the file follows, or must pass')
    .action(run(verify))
  command('checkpoint', 'let the running coordinator sign its balances as they are')
    .option('--out <file>', 'write it there, with the balances')
    .action(run(checkpoint))
  command('export', 'write the journal of a running coordinator, an entry a line')
    .requiredOption('--out <file|->', 'where to write it')
    .option('--since-checkpoint', 'only what came after the last checkpoint, which it begins with')
    .action(run(exportJournal))
  command('adopt-receipts', 'after a lost disk or an old backup: book what workers hold receipts for')
    .option('--yes', 'do not ask')
    .action(run(adoptReceipts))
  command('repair', 'rebuild the damaged database of a coordinator or worker that is stopped, from its mirror')
    .option('--yes', 'do not ask')
    .action(run(repair))
}

async function verify(
  file: string | undefined,
  command: CommandOptions & { readonly checkpoint?: string }
): Promise<number> {
  // else a folder that was put back to before the checkpoint would be called whole
  if (file === undefined && command.checkpoint !== undefined)
    throw new NightshiftError('NS_E_USAGE', '--checkpoint is for an exported journal, and none is named', {
      remedy: 'nightshift ledger export --out FILE, then: nightshift ledger verify FILE --checkpoint CHECKPOINT'
    })
  return file === undefined
    ? await verifyFolder(folderOf(command.data), command.output)
    : await verifyFile(file, command.checkpoint, command.output)
}

/** The data folder of a node that need not run: the one named, else that of a coordinator. */
function folderOf(data: string | undefined): string {
  return data ?? coordinatorFolders().find(folder => existsSync(join(folder, 'mirror'))) ?? dataFolder('coordinator')
}

async function checkpoint(command: CommandOptions & { readonly out?: string }): Promise<void> {
  const { out } = command
  const api = await findCoordinator(command.data)
  const taken = await api.post<Checkpoint>('/v1/wallet/checkpoint')
  if (out !== undefined)
    await saveNamed(out, async () => Readable.from(`${JSON.stringify(await api.get('/v1/wallet/checkpoint'))}\n`))
  printResult(
    command.output,
    taken,
    `checkpoint at entry ${taken.seq}: balances ${signedBalances(taken)}`,
    out !== undefined &&
      `  it is in ${out}, with the balances it vouches for; ` +
        `check what comes after it with: nightshift ledger verify FILE --checkpoint ${out}`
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
      `the journal is in ${out}; check it anywhere with: nightshift ledger verify ${out}`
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
  const folder = folderOf(command.data)
  const question = `The database in ${folder} is rebuilt from its mirror; the present one is kept beside it. Go on?`
  if (!(await confirmed(command, question))) return EXIT.error
  await checkDataFolder(folder)
  const { dir, mirrorDir } = storeFolders(folder)
  const { figures, lines } = await repairDatabase(dir, mirrorDir)
  const archiveFiles = await repairArchive(archiveFolders(folder), say)
  printResult(
    command.output,
    { ...figures, archiveFiles },
    ...lines,
    archiveFiles > 0 &&
      `  ${counted(archiveFiles, 'damaged or missing file')} of the archive replaced by the other copy`
  )
  say('start the node again')
  return EXIT.done
}

async function repairDatabase(dir: string, mirrorDir: string): Promise<{ figures: object; lines: readonly string[] }> {
  const database = await checkDatabase(dir)
  // it may be the archive that needs the repair, and a mirror that has lost its end looks whole
  if (database.state === 'whole' && database.batch > (await checkMirror(mirrorDir)).position.n)
    return {
      figures: { batch: database.batch },
      lines: [`the database is whole up to batch ${database.batch}, and has more than the mirror: it stays as it is`]
    }
  const { position, snapshot, batches, kept } = await repairFromMirror(dir, mirrorDir, say)
  return {
    figures: { batch: position.n, snapshot, batches, kept },
    lines: [
      `repaired up to batch ${position.n}: snapshot ${snapshot} and ${batches} batches after it`,
      `  the damaged database is kept in ${kept}`
    ]
  }
}
