import { spawn } from 'node:child_process'
import { mkdir, stat } from 'node:fs/promises'
import { hostname } from 'node:os'
import { delimiter, dirname, join, resolve } from 'node:path'
import { createInterface } from 'node:readline'
import { Argument, Command, InvalidArgumentError } from 'commander'
import { LEGACY_FLAGS } from '../../compat/cli/flags.ts'
import { stopBackgroundNode } from '../../cluster/node-process.ts'
import { appArmorRestrictsNamespaces } from '../../runtime/sandbox/diagnosis.ts'
import { detectIsolation } from '../../runtime/sandbox/isolation.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { readOwnCluster } from '../../node/own-cluster.ts'
import { DRAIN_SECONDS } from '../../node/worker-options.ts'
import { checkLasting, checkNoTeamFolder, TEAM_FOLDERS } from '../../fs/private-folder.ts'
import { cacheFolder, claimMachineRoot, dataFolder, foldersByVariable, homeSharing } from '../../util/paths.ts'
import { builtProgram, PROGRAM_FOLDER } from '../../util/program-files.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { logLineText } from '../../util/terminal-text.ts'
import { addCommand, type Run, wholeIn } from '../options.ts'
import { EXIT, type Format, present, print, printResult, say } from '../output.ts'
import { type ServiceRole, ROLES, type ServiceSpec } from '../../cluster/service/unit-files.ts'
import { managerHere, type ServiceState, systemdVersion } from '../../cluster/service/manager.ts'
import {
  dataFolderIn,
  installedFile,
  otherHolder,
  removeService,
  type StartOutcome,
  startService,
  troubleOf
} from '../../cluster/service/service-node.ts'

export function define(service: Command, run: Run): void {
  service.enablePositionalOptions()
  const command = (name: string, description: string, role = '<role>'): Command =>
    addCommand(service, name, description).addArgument(new Argument(role, 'which node').choices(ROLES))
  command(
    'install',
    'install a worker or coordinator with the options of that command, and start it; ' +
      'without a role, what "up" or "join" started',
    '[role]'
  )
    .argument('[options...]')
    .passThroughOptions()
    .option('--dry-run', 'print the service and change nothing')
    .option(
      '--memory-max <limit>',
      'most memory of the node and its sandboxes, e.g. 50% or 8G; before the role',
      memoryLimit,
      '90%'
    )
    .action(run(install))
  command('uninstall', 'stop the node and remove the service; its data stays').action(run(uninstall))
  command('start', 'start the installed node').action(run(start))
  command('stop', 'stop it until the next login or boot').action(run(stop))
  command('restart', 'start it again, e.g. after an upgrade').action(run(start))
  command('status', 'whether it runs, and why not', '[role]').action(run(status))
  command('logs', 'the end of its log')
    .option('-f, --follow', 'and what comes')
    .option('--lines <n>', 'how many', wholeIn(1, 1_000_000), 100)
    .action(run(logs))
}

interface ServiceCommand {
  readonly output: Format
}

interface InstallCommand extends ServiceCommand {
  readonly dryRun?: boolean
  readonly memoryMax: string
}

/** The same command again changes nothing. The exit code is 1 when a node does not run. */
async function install(
  role: ServiceRole | undefined,
  given: readonly string[],
  command: InstallCommand
): Promise<number> {
  if (role !== undefined) return await installRole(role, given, command)
  const isOwn = await Promise.all(ROLES.map(async role => (await readOwnCluster(dataFolder(role))) !== undefined))
  const roles = ROLES.filter((_, i) => isOwn[i])
  if (roles.length === 0)
    throw new NightshiftError(
      'NS_E_USAGE',
      'neither "nightshift up" nor "nightshift join" has put this machine to work',
      { remedy: 'run one of them first, or say what to install: nightshift service install worker' }
    )
  const codes: number[] = []
  for (const role of roles) codes.push(await installRole(role, ['--data', dataFolder(role)], command))
  return Math.max(...codes)
}

async function installRole(role: ServiceRole, given: readonly string[], command: InstallCommand): Promise<number> {
  const options = given.filter(option => option !== '--dry-run')
  await checkOptions(role, options)
  const isDryRun = command.dryRun === true || options.length < given.length
  if (!isDryRun) claimMachineRoot()
  const manager = managerHere()
  const spec = await specOf(role, options, command.memoryMax)
  const text = manager.text(spec)
  const file = manager.file(role)
  if (isDryRun) {
    printResult(command.output, { file, text }, text)
    return EXIT.done
  }
  await manager.check()
  for (const program of [process.execPath, PROGRAM_FOLDER]) await checkLasting(program)
  const dataDir = dataFolderIn(spec.command, role)
  // a node that was started in the background goes on as the service
  if ((await readOwnCluster(dataDir)) !== undefined && (await otherHolder(role, dataDir, await manager.state(role))))
    await stopBackgroundNode(role, dataDir)
  const isSame = (await installedFile(manager, role)) === text
  const { active, pid } = isSame ? await manager.state(role) : { active: false }
  if (!isSame) {
    // by the umask, a group could swap the service, and the settings beside it
    await mkdir(dirname(file), { recursive: true, mode: 0o700 })
    // the URL of a proxy may contain a password
    await replaceFile(file, text, { mode: 0o600 })
    await manager.enable(role)
    if (command.output !== 'json') say(`${file} is installed; the ${role} starts …`)
  }
  const outcome: StartOutcome =
    active && pid !== undefined ? { kind: 'runs', pid } : await startService(manager, role, dataDir)
  const code = report(command, role, outcome, { file, changed: !active })
  if (command.output !== 'json' && process.platform === 'linux')
    say('  it runs while you are logged in; "loginctl enable-linger" lets it run always')
  return code
}

/** Says what came of a start. Returns the exit code. */
function report(command: ServiceCommand, role: ServiceRole, outcome: StartOutcome, more: object = {}): number {
  const log = `"nightshift service logs ${role}" shows its log`
  const lines =
    outcome.kind === 'runs'
      ? [`the ${role} runs, process ${outcome.pid}; ${log}`]
      : outcome.kind === 'starts'
        ? [`the ${role} was started, and does not answer yet; ${log}`]
        : [`the ${role} does not run: ${outcome.why}`, `  what to do: ${outcome.remedy}`]
  printResult(command.output, { role, ...more, ...outcome, runs: outcome.kind === 'runs' }, ...lines)
  return outcome.kind === 'runs' || outcome.kind === 'starts' ? EXIT.done : EXIT.error
}

async function start(role: ServiceRole, command: ServiceCommand): Promise<number> {
  const { manager, text } = await installed(role)
  return report(command, role, await startService(manager, role, dataFolderIn(manager.command(text), role)))
}

async function stop(role: ServiceRole, command: ServiceCommand): Promise<void> {
  const { manager } = await installed(role)
  if (command.output !== 'json' && role === 'worker') say('running tasks may finish and hand over their results …')
  await manager.stop(role)
  printResult(
    command.output,
    { role, runs: false },
    `the ${role} is stopped until the next login or boot; "nightshift service start ${role}" starts it before`
  )
}

async function logs(
  role: ServiceRole,
  command: ServiceCommand & { readonly follow?: boolean; readonly lines: number }
): Promise<number> {
  const { manager } = await installed(role)
  const [program, ...args] = manager.logs(role, command.lines, command.follow === true)
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  const [code] = await Promise.all([
    new Promise<number>((resolve, reject) =>
      child.once('error', reject).once('close', exit => resolve(exit ?? EXIT.done))
    ),
    (async () => {
      for await (const line of createInterface({ input: child.stdout }))
        print(command.output === 'json' ? line : logLineText(line))
    })()
  ])
  return code
}

/** @throws NS_E_USAGE when it is not installed */
async function installed(role: ServiceRole) {
  const manager = managerHere()
  const text = await installedFile(manager, role)
  if (text === undefined)
    throw new NightshiftError('NS_E_USAGE', `no ${role} is installed as a service`, {
      remedy: `"nightshift service install ${role}" installs and starts it`
    })
  await manager.check()
  return { manager, text }
}

/** Refuses now what the node would refuse at every start. */
async function checkOptions(role: ServiceRole, options: readonly string[]): Promise<void> {
  const { define: defineNode } =
    role === 'worker' ? await import('../node/worker.ts') : await import('../node/coordinator.ts')
  const command = new Command(role).exitOverride().showHelpAfterError('(add --help for what is possible)')
  for (const add of [defineNode, LEGACY_FLAGS[role]]) add?.(command, () => async () => undefined)
  try {
    await command.parseAsync(options, { from: 'user' })
  } catch (error) {
    throw new NightshiftError(
      'NS_E_USAGE',
      `"nightshift ${[role, ...options].join(' ')}" would not start: ${errorMessage(error)}`
    )
  }
  // in a user namespace the service cannot tell the group of a team from that of root
  const { data, config, networkKey } = command.opts<{ data?: string; config?: string; networkKey?: string }>()
  if (data !== undefined) await checkNoTeamFolder(dirname(resolve(data)))
  for (const file of [config, networkKey]) if (file !== undefined) await checkNoTeamFolder(file)
}

/** Drains the node first. */
async function uninstall(role: ServiceRole, command: ServiceCommand): Promise<void> {
  const manager = managerHere()
  const file = manager.file(role)
  const text = await installedFile(manager, role)
  if (text === undefined) {
    printResult(command.output, { file, changed: false }, `no ${role} is installed as a service`)
    return
  }
  await removeService(manager, role)
  const data = dataFolderIn(manager.command(text), role)
  const proves = role === 'worker' ? 'what this machine earned, and lets it be paid' : 'who this coordinator is'
  printResult(
    command.output,
    { file, changed: true, data, cache: cacheFolder() },
    `${file} is removed, and the ${role} is stopped`,
    `  its data stays in ${data}; identity.key there proves ${proves}: ` +
      'keep it, or remove the folder if you need neither',
    `  ${cacheFolder()} has files that can be made again: remove it once no node runs here`
  )
}

interface ServiceReport extends Partial<ServiceState> {
  readonly role: ServiceRole
  readonly installed: boolean
  readonly active: boolean
  readonly file?: string
  readonly why?: string | undefined
  readonly remedy?: string | undefined
}

/** The exit code is 1 when an installed service does not run. */
async function status(name: ServiceRole | undefined, command: ServiceCommand): Promise<number> {
  const manager = managerHere()
  const services: ServiceReport[] = []
  for (const role of name === undefined ? ROLES : [name]) {
    const text = await installedFile(manager, role)
    if (text === undefined) {
      services.push({ role, installed: false, active: false })
      continue
    }
    await manager.check()
    const state = await manager.state(role)
    const held = await otherHolder(role, dataFolderIn(manager.command(text), role), state)
    const trouble = held ?? (state.failed || state.restarts > 0 ? await troubleOf(manager, role) : undefined)
    const stopped = { why: 'it was stopped', remedy: `"nightshift service start ${role}"` }
    const { why, remedy } = trouble ?? (state.active ? {} : stopped)
    services.push({ role, installed: true, file: manager.file(role), ...state, why, remedy })
  }
  printResult(command.output, { services }, ...services.flatMap(statusLines))
  return services.every(({ installed, active }) => active || !installed) ? EXIT.done : EXIT.error
}

function statusLines({ role, text, pid, active, why, remedy }: ServiceReport): string[] {
  if (text === undefined) return [`${role}: not installed`]
  return present(
    `${role}: ${text}${pid === undefined ? '' : `, process ${pid}`}`,
    why !== undefined && `  ${active === true ? 'it ended before' : 'why'}: ${why}`,
    remedy !== undefined && active !== true && `  what to do: ${remedy}`
  )
}

function memoryLimit(text: string): string {
  if (/^(\d{1,2}%|100%|\d{1,9}[KMGT]?|infinity)$/.test(text)) return text
  throw new InvalidArgumentError('It must be a share like 90%, or a size like 8G.')
}

/** On top of its drain, a node needs a few seconds to close its files. */
const STOP_MARGIN_SECONDS = 22

/** Variables of the installing shell that decide which programs and servers a node finds. */
const INHERITED_VARIABLES = [
  'PATH',
  'LD_LIBRARY_PATH',
  'PYTHONPATH',
  'VIRTUAL_ENV',
  'CONDA_PREFIX',
  'JAVA_HOME',
  'NODE_EXTRA_CA_CERTS',
  ...['HTTP_PROXY', 'HTTPS_PROXY', 'ALL_PROXY', 'NO_PROXY'].flatMap(name => [name, name.toLowerCase()]),
  TEAM_FOLDERS
]

async function specOf(role: ServiceRole, options: readonly string[], memoryMax: string): Promise<ServiceSpec> {
  const args = withAbsolutePaths(options)
  const inherited = INHERITED_VARIABLES.map(name => [name, process.env[name] ?? ''] as const).filter(
    ([, value]) => value !== ''
  )
  const hasData = args.some(arg => arg === '--data' || arg.startsWith('--data='))
  return {
    role,
    command: [
      process.execPath,
      builtProgram('cli/main.js'),
      role,
      ...args,
      ...(hasData ? [] : ['--data', resolve(dataFolder(role))])
    ],
    // it must hide those of the other nodes from apps, too
    env: { ...foldersByVariable(), ...Object.fromEntries(inherited) },
    host: homeSharing() === 'none' ? undefined : hostname(),
    memoryMax,
    stopSeconds: Math.ceil(DRAIN_SECONDS) + STOP_MARGIN_SECONDS,
    namespaces: (await detectIsolation()) === 'namespaces' && !appArmorRestrictsNamespaces(),
    setuidBwrap: await isSetuid('bwrap'),
    systemd: await systemdVersion()
  }
}

const PATH_OPTIONS = ['--data', '--config', '--network-key', '--tls-cert', '--tls-key']

/** A service starts in another folder than this command. */
function withAbsolutePaths(options: readonly string[]): readonly string[] {
  return options.map((option, i) => {
    if (PATH_OPTIONS.includes(options[i - 1] ?? '')) return resolve(option)
    const name = PATH_OPTIONS.find(path => option.startsWith(`${path}=`))
    return name === undefined ? option : `${name}=${resolve(option.slice(name.length + 1))}`
  })
}

async function isSetuid(program: string): Promise<boolean> {
  for (const folder of (process.env['PATH'] ?? '').split(delimiter)) {
    const found = await stat(join(folder, program)).catch(() => undefined)
    if (found !== undefined) return (found.mode & 0o4000) !== 0
  }
  return false
}
