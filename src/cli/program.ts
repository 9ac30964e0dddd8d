import { delimiter, isAbsolute } from 'node:path'
import { lstat, readdir } from 'node:fs/promises'
import { Command, CommanderError } from 'commander'
import { errorMessage, errorView, NightshiftError } from '../model/errors.ts'
import { claimStateDirectories, claimTempDirectory } from '../fs/private-directory.ts'
import { closePeerConnections } from '../sdk/client/peer-sockets.ts'
import { fullVersion } from '../util/program-files.ts'
import type { Run } from './options.ts'
import { escapeControls, EXIT, printError, printJson, suggestDataOption } from './output.ts'

interface CommandModule {
  readonly define: (command: Command, run: Run, argv: readonly string[]) => void
}

/** Top-level commands. Only the module of the invoked command is loaded. */
const COMMANDS: Readonly<Record<string, readonly [description: string, load: () => Promise<CommandModule>]>> = {
  up: ['start a cluster on this machine and print a join code', async () => await import('./up.ts')],
  join: ['add this machine to a cluster with a join code', async () => await import('./join.ts')],
  'join-token': ['manage the credentials of ephemeral workers', async () => await import('./access/join-token.ts')],
  invite: ['print an invitation for volunteers', async () => await import('./access/invite.ts')],
  page: ["choose what the lab's public page shows", async () => await import('./access/page.ts')],
  lend: ['lend this machine to a coordinator that invited it', async () => await import('./node/lend.ts')],
  down: ['stop the nodes started by "up", "join", "invite" or "lend"', async () => await import('./down.ts')],
  open: ['open the dashboard in a browser', async () => await import('./open.ts')],
  map: ['run a command for each file, line or value, on all machines', async () => await import('./map/map.ts')],
  pool: ['get workers from Slurm on demand', async () => await import('./pool.ts')],
  coordinator: ['run a coordinator in the foreground', async () => await import('./node/coordinator.ts')],
  worker: ['run a worker in the foreground', async () => await import('./node/worker.ts')],
  status: ['show the status of the local nodes', async () => await import('./node/status.ts')],
  doctor: ['diagnose this machine and its nodes, and suggest fixes', async () => await import('./doctor.ts')],
  job: ['run and follow jobs', async () => await import('./job/job.ts')],
  app: ['create, test and push apps', async () => await import('./app/app.ts')],
  engine: ['create, test and push partitioners and assemblers', async () => await import('./app/app.ts')],
  example: ['list and run example workloads', async () => await import('./example/example.ts')],
  image: ['manage container images', async () => await import('./image.ts')],
  asset: ["manage assets, such as a model's weights", async () => await import('./asset.ts')],
  node: ['inspect and control workers', async () => await import('./node/node.ts')],
  config: ["configure the worker's limits and schedule", async () => await import('./node/config.ts')],
  service: ['run a node as a systemd user unit or launchd agent', async () => await import('./service.ts')],
  wallet: ['manage accounts and payments', async () => await import('./ledger/wallet.ts')],
  ledger: ["verify, export and repair a ledger or a worker's receipts", async () => await import('./ledger/ledger.ts')],
  backup: ['copy the running coordinator to a directory', async () => await import('./backup.ts')],
  restore: ["make a coordinator's data directory from a backup", async () => await import('./backup.ts')],
  receipt: ['verify and export signed receipts', async () => await import('./receipt.ts')],
  cluster: ['manage a local test cluster', async () => await import('./cluster.ts')],
  key: ['manage API keys and network keys', async () => await import('./access/key.ts')],
  user: ['manage users', async () => await import('./access/user.ts')],
  secret: ['manage data source credentials', async () => await import('./access/secret.ts')],
  template: ['manage job templates', async () => await import('./template.ts')],
  datasource: ['test access to data sources', async () => await import('./datasource.ts')],
  webhook: ['manage webhooks for job events', async () => await import('./access/webhook.ts')],
  auth: ['show who you are logged in as, or log in', async () => await import('./access/login.ts')],
  login: ['log in to a remote coordinator', async () => await import('./access/login.ts')],
  logout: ['remove the stored login', async () => await import('./access/login.ts')],
  bundle: ['pack Nightshift with its Node, for machines that have neither', async () => await import('./bundle.ts')],
  uninstall: ["remove a volunteer's installation, key and earnings", async () => await import('./uninstall.ts')],
  version: ['print the version', async () => await import('./version.ts')]
}

/** These skip `runPreflightChecks`, as they are needed when something is wrong. `doctor` reports the same problems. */
const SKIP_PREFLIGHT = ['doctor', 'down']

/** Commands whose `--data` always means a coordinator. */
const JOB_COMMANDS = ['job', 'map', 'example', 'user']

/** Parses a command line, runs its command, and returns the exit code. */
export async function runCommand(argv: readonly string[]): Promise<number> {
  process.off('uncaughtExceptionMonitor', explainAddressLimit).on('uncaughtExceptionMonitor', explainAddressLimit)
  let exitCode: number = EXIT.done
  const run: Run =
    action =>
    async (...args) => {
      requireSupportedPlatform(argv[2] ?? '')
      removeRelativePathEntries()
      if (!SKIP_PREFLIGHT.includes(argv[2] ?? '')) await runPreflightChecks(argv)
      // the last argument is commander's own object
      if (JOB_COMMANDS.includes(argv[2] ?? ''))
        suggestDataOption((args.at(-1) as Command).opts<{ data?: string }>().data)
      exitCode = (await action(...(args.slice(0, -1) as never[]))) ?? EXIT.done
    }
  try {
    await (await programFor(argv, run)).parseAsync([...argv])
    return exitCode
  } catch (error) {
    if (!(error instanceof CommanderError)) {
      const reported = mapDiskFullError(error)
      if (wantsJson(argv)) printJson({ error: errorView(reported) })
      return printError(reported)
    }
    if (error.exitCode === 0) return EXIT.done
    // commander has printed the error already
    if (wantsJson(argv))
      printJson({ error: errorView(new NightshiftError('NS_E_USAGE', error.message.replace(/^error: /, ''))) })
    return EXIT.usage
  } finally {
    await closePeerConnections()
  }
}

async function runPreflightChecks(argv: readonly string[]): Promise<void> {
  await rejectWildcardInjection(argv.slice(2))
  await claimStateDirectories()
  await claimTempDirectory()
}

/** Node's HTTP parser is WebAssembly, for which V8 reserves 10 GiB of addresses. No call of ours gets its error. */
function explainAddressLimit(error: Error): void {
  if (process.listenerCount('uncaughtException') > 0 || !String(error).includes('Cannot allocate Wasm memory')) return
  const remedy = 'raise it with "ulimit -v unlimited", or set NODE_OPTIONS=--disable-wasm-trap-handler'
  process.exit(
    printError(
      new NightshiftError('NS_E_CONFIG', 'the limit on virtual memory (ulimit -v) is too low for Node', { remedy })
    )
  )
}

/** Maps out-of-space errors to NS_E_DISK, so they are not reported as internal errors. */
function mapDiskFullError(cause: unknown): unknown {
  const { code = '' } = (cause ?? {}) as NodeJS.ErrnoException
  if (!['ENOSPC', 'EDQUOT', 'EFBIG'].includes(code)) return cause
  return new NightshiftError('NS_E_DISK', `a file could not be written: ${errorMessage(cause)}`, {
    remedy: 'free some space, and call the command again',
    cause
  })
}

/**
 * Guards against wildcard injection: in an untrusted directory, `*` can expand to a file named `--joblog=SYMLINK`,
 * which would append to any file. After `--`, only the separators of `map` are checked.
 */
async function rejectWildcardInjection(words: readonly string[]): Promise<void> {
  const end = words.includes('--') ? words.indexOf('--') : words.length
  for (const word of words.filter((word, i) => (i <= end && /^-./s.test(word)) || /^:{3,4}\+?$/.test(word)))
    if (await isFileName(word).catch(() => false))
      throw new NightshiftError('NS_E_USAGE', `${JSON.stringify(word)} is the name of a file here`, {
        remedy: 'it would be taken for an option: rename it, or write ./* instead of *'
      })
}

async function isFileName(word: string): Promise<boolean> {
  // Check only the first component: a glob also matches paths that lstat cannot reach (unsearchable or too long).
  const [name = ''] = word.split('/')
  // U+FFFD replaces invalid UTF-8, so lstat would not find the file.
  if (name.includes('\uFFFD')) return (await readdir('.')).includes(name)
  return await lstat(name).then(() => true)
}

/** Builds the program with all top-level commands, and the subcommands of the one in `argv`. */
export async function programFor(argv: readonly string[], run: Run): Promise<Command> {
  const program = new Command('nightshift')
    .description('Puts spare machines on the night shift: batch work among peers, checked and paid.')
    .version(fullVersion(), '--version', 'print the version and commit')
    .exitOverride()
    // Errors quote arguments, which may be untrusted file names from a glob.
    .configureOutput({ outputError: (text, write) => write(escapeControls(text)) })
    .showHelpAfterError('(add --help for usage)')
    .enablePositionalOptions()
  const word = argv[2] === 'help' ? argv[3] : argv[2]
  for (const [name, [description, load]] of Object.entries(COMMANDS)) {
    const command = program.command(name).description(description)
    if (name !== word) continue
    const { define } = await load()
    define(command, run, argv)
  }
  return program
}

/** Inspects raw argv, so that parse errors are also reported as JSON. */
function wantsJson(argv: readonly string[]): boolean {
  return argv.some((word, i) => word === '--output=json' || (word === '--output' && argv[i + 1] === 'json'))
}

/** Commands that need a POSIX shell and signals. The others can act as clients of a remote coordinator. */
const NEED_POSIX = ['up', 'join', 'map', 'worker', 'coordinator', 'cluster', 'service', 'example', 'doctor']

/** @throws NS_E_PLATFORM on native Windows */
function requireSupportedPlatform(command: string): void {
  if (process.platform !== 'win32' || !NEED_POSIX.includes(command)) return
  throw new NightshiftError('NS_E_PLATFORM', `"nightshift ${command}" does not run on native Windows`, {
    remedy: 'use WSL2: run "wsl --install", then install Node.js, bubblewrap and Nightshift inside it'
  })
}

/**
 * Removes relative PATH entries, such as the one a trailing colon implies. We probe for programs that most machines
 * lack (nvidia-smi), so an untrusted working directory could otherwise supply them.
 */
function removeRelativePathEntries(): void {
  const dirs = (process.env['PATH'] ?? '').split(delimiter).filter(isAbsolute)
  // An empty PATH also means the working directory.
  if (dirs.length === 0) delete process.env['PATH']
  else process.env['PATH'] = dirs.join(delimiter)
}
