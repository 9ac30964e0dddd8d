import { lstat, readdir } from 'node:fs/promises'
import { Command, CommanderError } from 'commander'
import { errorMessage, errorView, NightshiftError } from '../model/errors.ts'
import { claimOwnFolders, claimTemporaryFolder } from '../fs/private-folder.ts'
import { VERSION } from '../util/program-files.ts'
import type { Run } from './options.ts'
import { escapeControls, EXIT, printError, printJson } from './output.ts'
import { requireSupportedPlatform } from './platform.ts'
import { searchNoCurrentFolder } from './search-path.ts'

/** A file that defines one noun of the command line, and does what its commands say. */
interface CommandFile {
  readonly define: (command: Command, run: Run, argv: readonly string[]) => void
}

/** The first words of the command line. Only the file of the word that is used gets loaded. */
const COMMANDS: Readonly<Record<string, readonly [description: string, load: () => Promise<CommandFile>]>> = {
  up: ['put this machine to work, and say how others join it', async () => await import('./up.ts')],
  join: ['lend this machine to the one that gave you a code', async () => await import('./join.ts')],
  down: ['end what "up" or "join" started on this machine', async () => await import('./down.ts')],
  open: ['open the page of a node in the browser, signed in', async () => await import('./open.ts')],
  map: ['run a command for each file, line or value, on all machines', async () => await import('./map/map.ts')],
  coordinator: ['run a coordinator in the foreground', async () => await import('./node/coordinator.ts')],
  worker: ['lend this machine, in the foreground', async () => await import('./node/worker.ts')],
  status: ['what this node does and why: a coordinator, or a worker', async () => await import('./node/status.ts')],
  doctor: [
    'check a node and its machine, with what to do about what is wrong; also while it does not run',
    async () => await import('./doctor.ts')
  ],
  job: ['run and follow jobs', async () => await import('./job/job.ts')],
  app: ['make, test and push apps', async () => await import('./app/app.ts')],
  engine: ['make, test and push partitioners and assemblers', async () => await import('./app/app.ts')],
  example: [
    'real workloads that run as they are, to look at and to copy',
    async () => await import('./example/example.ts')
  ],
  image: ['container images of the coordinator', async () => await import('./image.ts')],
  node: ['workers: those of a coordinator, and the one on this machine', async () => await import('./node/node.ts')],
  config: ["what a worker's owner allows on the machine", async () => await import('./node/config.ts')],
  service: [
    'a node that runs by itself: a systemd user unit, or a launchd agent',
    async () => await import('./service.ts')
  ],
  wallet: ['accounts, payments and who owes whom', async () => await import('./ledger/wallet.ts')],
  ledger: [
    'check, export and repair the ledger of a coordinator, or the receipts of a worker',
    async () => await import('./ledger/ledger.ts')
  ],
  receipt: ['proof of what was done and paid, for anyone to check', async () => await import('./receipt.ts')],
  cluster: ['a local cluster to test with, of real processes', async () => await import('./cluster.ts')],
  key: [
    'API keys of people and programs, and the key of a private network',
    async () => await import('./access/key.ts')
  ],
  user: ['people who may use this coordinator', async () => await import('./access/user.ts')],
  secret: ['keys for places where your data is', async () => await import('./access/secret.ts')],
  template: ['jobs that are prepared under a name', async () => await import('./template.ts')],
  datasource: ['places where your data is', async () => await import('./datasource.ts')],
  webhook: ['addresses that are told of your jobs', async () => await import('./access/webhook.ts')],
  auth: ['show who you are logged in as, or log in', async () => await import('./access/login.ts')],
  login: ['use the coordinator of another machine', async () => await import('./access/login.ts')],
  logout: ['forget the coordinator of the other machine, and your key', async () => await import('./access/login.ts')],
  version: ['the version', async () => await import('./version.ts')]
}

/** Users need these most when something is wrong. `doctor` reports what `checkSurroundings` would refuse. */
const ALWAYS_RUN = ['doctor', 'down']

/** Parses a command line, runs its command, and returns the exit code. */
export async function runCommand(argv: readonly string[]): Promise<number> {
  let exitCode: number = EXIT.done
  const run: Run =
    action =>
    async (...args) => {
      requireSupportedPlatform(argv[2] ?? '')
      searchNoCurrentFolder()
      if (!ALWAYS_RUN.includes(argv[2] ?? '')) await checkSurroundings(argv)
      // the last argument is commander's own object
      exitCode = (await action(...(args.slice(0, -1) as never[]))) ?? EXIT.done
    }
  try {
    await (await programFor(argv, run)).parseAsync([...argv])
    return exitCode
  } catch (error) {
    if (!(error instanceof CommanderError)) {
      const told = withFullDisk(error)
      if (wantsJson(argv)) printJson({ error: errorView(told) })
      return printError(told)
    }
    if (error.exitCode === 0) return EXIT.done
    // commander has printed the error already
    if (wantsJson(argv))
      printJson({ error: errorView(new NightshiftError('NS_E_USAGE', error.message.replace(/^error: /, ''))) })
    return EXIT.usage
  }
}

async function checkSurroundings(argv: readonly string[]): Promise<void> {
  await checkNoFiles(argv.slice(2))
  await claimOwnFolders()
  await claimTemporaryFolder()
}

/** Any write of any command can meet a full disk, which is no defect of the program. */
function withFullDisk(cause: unknown): unknown {
  const { code = '' } = (cause ?? {}) as NodeJS.ErrnoException
  if (!['ENOSPC', 'EDQUOT', 'EFBIG'].includes(code)) return cause
  return new NightshiftError('NS_E_DISK', `a file could not be written: ${errorMessage(cause)}`, {
    remedy: 'free some space, and call the command again',
    cause
  })
}

/**
 * A `*` of the shell may have brought options from the folder of a stranger, whose `--joblog=LINK` would have lines
 * added to any file. Behind `--` only the separators of `map` count.
 */
async function checkNoFiles(words: readonly string[]): Promise<void> {
  const end = words.includes('--') ? words.indexOf('--') : words.length
  for (const word of words.filter((word, i) => (i <= end && /^-./s.test(word)) || /^:{3,4}\+?$/.test(word)))
    if (await isFileName(word).catch(() => false))
      throw new NightshiftError('NS_E_USAGE', `${JSON.stringify(word)} is the name of a file here`, {
        remedy: 'it would be taken for an option: rename it, or write ./* in the place of *'
      })
}

async function isFileName(word: string): Promise<boolean> {
  // a shell also finds what cannot be looked at: in a folder that may only be listed, or by too long a path
  const [name = ''] = word.split('/')
  // that sign stands for bytes that are no UTF-8, and no file is found by it
  if (name.includes('\uFFFD')) return (await readdir('.')).includes(name)
  return await lstat(name).then(() => true)
}

/** All first words with their descriptions, and the commands of the one in `argv`. */
export async function programFor(argv: readonly string[], run: Run): Promise<Command> {
  const program = new Command('nightshift')
    .description('Puts spare machines on the night shift: batch work among peers, checked and paid.')
    .version(VERSION, '--version', 'print the version')
    .exitOverride()
    // its errors quote words that a * may have brought from the folder of a stranger
    .configureOutput({ outputError: (text, write) => write(escapeControls(text)) })
    .showHelpAfterError('(add --help for what is possible)')
    .enablePositionalOptions()
  const word = argv[2] === 'help' ? argv[3] : argv[2]
  for (const [name, [description, load]] of Object.entries(COMMANDS)) {
    const command = program.command(name).description(description)
    if (name !== word) continue
    const [{ define }, { addLegacySurface }] = await Promise.all([load(), import('../compat/cli/extend.ts')])
    define(command, run, argv)
    addLegacySurface(command, run)
  }
  return program
}

/** Looks at the words themselves, so that a command line that cannot be parsed also gets its error as JSON. */
function wantsJson(argv: readonly string[]): boolean {
  return argv.some((word, i) => word === '--output=json' || (word === '--output' && argv[i + 1] === 'json'))
}
