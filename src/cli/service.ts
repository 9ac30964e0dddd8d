import { once } from 'node:events'
import { spawn } from 'node:child_process'
import { dirname, resolve } from 'node:path'
import { createInterface } from 'node:readline'
import { Argument, Command, InvalidArgumentError } from 'commander'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { cacheDirectory, claimMachineRoot, dataDirectory } from '../util/paths.ts'
import { logLineText } from '../util/terminal-text.ts'
import { addCommand, type Run, integerInRange } from './options.ts'
import { type CommandOptions, EXIT, print, printResult, say } from './output.ts'
import { present } from '../util/format.ts'
import { type ServiceRole, ROLES } from '../cluster/service/unit-files.ts'
import { platformServiceManager, enableLinger, isLingering, NO_LINGER } from '../cluster/service/manager.ts'
import {
  dataDirectoryIn,
  installedFile,
  removeService,
  type StartOutcome,
  startService
} from '../cluster/service/service-node.ts'
import {
  configuredRoles,
  installService,
  requireService,
  serviceReports,
  type ServiceReport
} from '../cluster/service/install.ts'
import { serviceSpec } from '../cluster/service/spec.ts'
import { checkStatePath } from '../fs/ownership.ts'
import { promptYesNo } from './prompt.ts'

export function define(service: Command, run: Run): void {
  service.enablePositionalOptions()
  const command = (name: string, description: string, role = '<role>'): Command =>
    addCommand(service, name, description).addArgument(new Argument(role, 'node role').choices(ROLES))
  command(
    'install',
    'install a worker or coordinator with the options of that command, and start it; ' +
      'without a role, what "up" or "join" started',
    '[role]'
  )
    .argument('[options...]')
    .passThroughOptions()
    .option('--dry-run', 'print the unit file without installing it')
    .option(
      '--memory-max <limit>',
      'memory limit of the node and its sandboxes, e.g. 50% or 8G; must precede the role',
      memoryLimit,
      '90%'
    )
    .action(run(install))
  command('uninstall', 'stop the node and remove the service; its data is kept').action(run(uninstall))
  command('start', 'start the installed node').action(run(start))
  command('stop', 'stop it until the next login or boot').action(run(stop))
  command('restart', 'restart the node, e.g. after an upgrade').action(run(start))
  command('status', 'show the service state and last failure', '[role]').action(run(status))
  command('logs', 'print recent log lines')
    .option('-f, --follow', 'stream new lines')
    .option('--lines <n>', 'number of lines', integerInRange(1, 1_000_000), 100)
    .action(run(logs))
}

interface InstallCommand extends CommandOptions {
  readonly dryRun?: boolean
  readonly memoryMax: string
}

/** Idempotent. Exits with 1 if a node fails to start. */
async function install(
  role: ServiceRole | undefined,
  given: readonly string[],
  command: InstallCommand
): Promise<number> {
  const codes: number[] = []
  if (role !== undefined) codes.push(await installRole(role, given, command))
  else
    for (const role of await configuredRoles())
      codes.push(await installRole(role, ['--data', dataDirectory(role)], command))
  if (command.dryRun !== true && !given.includes('--dry-run') && command.output !== 'json') await offerLinger()
  return Math.max(...codes)
}

async function offerLinger(): Promise<void> {
  if (process.platform !== 'linux' || (await isLingering()) === true) return
  const question = 'Keep your services running after you log out, and start them at boot?'
  if (process.stdin.isTTY && (await promptYesNo(question)) === true)
    await enableLinger().catch((error: unknown) => say(errorMessage(error)))
  if ((await isLingering()) !== true) say(`${NO_LINGER.text}\n  what to do: ${NO_LINGER.remedy}`)
}

async function installRole(role: ServiceRole, given: readonly string[], command: InstallCommand): Promise<number> {
  const options = given.filter(option => option !== '--dry-run')
  await checkOptions(role, options)
  const isDryRun = command.dryRun === true || options.length < given.length
  if (!isDryRun) claimMachineRoot()
  const manager = platformServiceManager()
  const spec = await serviceSpec(role, options, command.memoryMax)
  const text = manager.text(spec)
  const file = manager.file(role)
  if (isDryRun) {
    printResult(command.output, { file, text }, text)
    return EXIT.done
  }
  const { outcome, changed } = await installService(manager, spec, () => {
    if (command.output !== 'json') say(`${file} is installed; the ${role} starts …`)
  })
  return report(command, role, outcome, { file, changed, linger: await isLingering() })
}

function report(command: CommandOptions, role: ServiceRole, outcome: StartOutcome, more: object = {}): number {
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

async function start(role: ServiceRole, command: CommandOptions): Promise<number> {
  const { manager, text } = await requireService(role)
  return report(command, role, await startService(manager, role, dataDirectoryIn(manager.command(text), role)))
}

async function stop(role: ServiceRole, command: CommandOptions): Promise<void> {
  const { manager } = await requireService(role)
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
  command: CommandOptions & { readonly follow?: boolean; readonly lines: number }
): Promise<number> {
  const { manager } = await requireService(role)
  const [program, ...args] = manager.logs(role, command.lines, command.follow === true)
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  const printLines = async (): Promise<void> => {
    for await (const line of createInterface({ input: child.stdout }))
      print(command.output === 'json' ? line : logLineText(line))
  }
  await Promise.all([once(child, 'close'), printLines()])
  return child.exitCode ?? EXIT.done
}

/** Rejects options that would make the node fail at every start. */
async function checkOptions(role: ServiceRole, options: readonly string[]): Promise<void> {
  const { define: defineNode } =
    role === 'worker' ? await import('./node/worker.ts') : await import('./node/coordinator.ts')
  const command = new Command(role).exitOverride().showHelpAfterError('(add --help for usage)')
  defineNode(command, () => async () => undefined)
  try {
    await command.parseAsync(options, { from: 'user' })
  } catch (error) {
    throw new NightshiftError(
      'NS_E_USAGE',
      `"nightshift ${[role, ...options].join(' ')}" would not start: ${errorMessage(error)}`
    )
  }
  // Fail now rather than when the service starts.
  const { data, config, networkKey } = command.opts<{ data?: string; config?: string; networkKey?: string }>()
  if (data !== undefined) checkStatePath(dirname(resolve(data)))
  for (const file of [config, networkKey]) if (file !== undefined) checkStatePath(file)
}

/** Drains the node first. */
async function uninstall(role: ServiceRole, command: CommandOptions): Promise<void> {
  const manager = platformServiceManager()
  const file = manager.file(role)
  const text = await installedFile(manager, role)
  if (text === undefined) {
    printResult(command.output, { file, changed: false }, `no ${role} is installed as a service`)
    return
  }
  await removeService(manager, role)
  const data = dataDirectoryIn(manager.command(text), role)
  const proves = role === 'worker' ? 'what this machine earned, and lets it be paid' : 'who this coordinator is'
  printResult(
    command.output,
    { file, changed: true, data, cache: cacheDirectory() },
    `${file} is removed, and the ${role} is stopped`,
    `  its data stays in ${data}; identity.key there proves ${proves}: ` +
      'keep it, or remove the directory if you need neither',
    `  ${cacheDirectory()} is only a cache: remove it once no node runs here`
  )
}

/** Exits with 1 if an installed service is not running. */
async function status(name: ServiceRole | undefined, command: CommandOptions): Promise<number> {
  const services = await serviceReports(name === undefined ? ROLES : [name])
  printResult(command.output, { services }, ...services.flatMap(statusLines))
  return services.every(({ installed, active }) => active || !installed) ? EXIT.done : EXIT.error
}

function statusLines({ role, text, pid, active, why, remedy, programMissing }: ServiceReport): string[] {
  if (text === undefined) return [`${role}: not installed`]
  const isPast = active && programMissing !== true
  return present(
    `${role}: ${text}${pid === undefined ? '' : `, process ${pid}`}`,
    why !== undefined && `  ${isPast ? 'it ended before' : 'why'}: ${why}`,
    remedy !== undefined && !isPast && `  what to do: ${remedy}`
  )
}

function memoryLimit(text: string): string {
  if (/^(\d{1,2}%|100%|\d{1,9}[KMGT]?|infinity)$/.test(text)) return text
  throw new InvalidArgumentError('It must be a share like 90%, or a size like 8G.')
}
