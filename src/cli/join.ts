import { once } from 'node:events'
import { spawn } from 'node:child_process'
import { type Command, InvalidArgumentError } from 'commander'
import {
  followCoordinator,
  joinWith,
  newJoinCode,
  setUnsandboxed,
  ensureLocalWorker,
  localWorkerStatus
} from '../cluster/own-machine.ts'
import { localMachineRole } from '../cluster/machine-role.ts'
import { NightshiftError } from '../model/errors.ts'
import { hostPortToMultiaddr, isJoinToken, readJoinCredential } from '../network/join-token.ts'
import { claimMachineRoot, dataDirectory } from '../util/paths.ts'
import { builtProgram } from '../util/program-files.ts'
import { readSecret } from './user-input.ts'
import type { EphemeralFlags } from './join-ephemeral.ts'
import { numberIn, type Run, parseDurationOption, withOutput } from './options.ts'
import { EXIT, printResult, say } from './output.ts'
import { lifecycleHints, nextMachineLines, SHARING_LINE, workerLine } from './machine-lines.ts'
import { allowProcessIsolationOption, decideUnsandboxed } from './sandbox-consent.ts'

export function define(command: Command, run: Run): void {
  withOutput(command)
    .argument('[code]', 'join code printed by "nightshift up"; - reads it from a prompt or stdin')
    .option('--name <name>', 'display name of this machine; default: its hostname')
    .option('--foreground', 'run in the foreground')
    .option('--new', 'on the first machine: print another code')
    .option('--expires <time>', 'with --new: lifetime of the code, like 10m or 7d; default 1h', parseDurationOption)
    .option('--token-file <file>', 'read the join token or code from a file')
    .option(
      '--address <host:port>',
      "the coordinator's address, or without a code its new one; default: those in the token or code",
      parseAddress
    )
    .option('--ephemeral', 'run a disposable worker in the foreground, with temporary data')
    .option('--idle-timeout <time>', 'with --ephemeral: exit after this long without a task', parseDurationOption)
    .option('--lifetime <time>', 'with --ephemeral: exit within this time', parseDurationOption)
    .option(
      '--coordinator-timeout <time>',
      'with --ephemeral: exit after this long without the coordinator; default 5m',
      parseDurationOption
    )
    .option('--cores <n>', 'with --ephemeral: use fewer cores than allocated', numberIn(0.1, 4096))
    .option('--memory <gib>', 'with --ephemeral: use less memory than allocated', numberIn(0.0625, 100_000))
    .option('--disk <size>', 'with --ephemeral: the most that TMPDIR may hold, like 20Gi', parseDisk)
    .addOption(allowProcessIsolationOption())
    .action(run(join))
}

function parseAddress(text: string): string {
  const address = hostPortToMultiaddr(text)
  if (address === undefined) throw new InvalidArgumentError('It must be an address like head.example.org:4001.')
  return address
}

interface JoinCommand extends EphemeralFlags {
  readonly tokenFile?: string
  /** a multiaddr */
  readonly address?: string
  readonly ephemeral?: boolean
  readonly foreground?: boolean
  readonly new?: boolean
  /** milliseconds */
  readonly expires?: number
}

async function join(given: string | undefined, command: JoinCommand): Promise<number> {
  // Hide the code from other local users' process listings. Passing "-" avoids even the brief exposure.
  // Slurm's proctrack/linuxproc cannot signal a process with a space in its name.
  process.title = command.ephemeral === true ? 'nightshift-join' : 'nightshift join'
  const { tokenFile, address } = command
  const code = given === '-' || tokenFile !== undefined ? await readSecret('join code', tokenFile) : given
  checkUsage(given, code, command)
  if (command.ephemeral === true) {
    const credential = readJoinCredential(code ?? '')
    const { joinEphemeral } = await import('./join-ephemeral.ts')
    return await joinEphemeral(address === undefined ? credential : { ...credential, addresses: [address] }, command)
  }
  if (command.new === true) {
    const made = await newJoinCode(command.expires)
    printResult(command.output, made, ...nextMachineLines(made))
    return EXIT.done
  }
  const { name, foreground, output } = command
  claimMachineRoot()
  const place = await localMachineRole()
  if (code === undefined && place?.kind !== 'joined')
    throw new NightshiftError('NS_E_USAGE', 'a machine joins with a code', {
      remedy: '"nightshift up" prints it on the first machine, "nightshift join --new" another one'
    })
  const isUnsandboxed = await decideUnsandboxed(command)
  let coordinator = place?.kind === 'joined' ? place.coordinator : ''
  if (code !== undefined) {
    say('joining …')
    coordinator = (await joinWith(code, name, address)).name
    say(`this machine belongs to ${coordinator} now`)
  } else if (address !== undefined) await followCoordinator(address)
  await setUnsandboxed(isUnsandboxed)
  if (foreground === true) return await workInForeground()
  await ensureLocalWorker()
  const status = await localWorkerStatus()
  printResult(
    output,
    { joined: coordinator, worker: status },
    workerLine(status),
    SHARING_LINE,
    ...lifecycleHints('worker')
  )
  return EXIT.done
}

/** Bytes, from a quantity as Kubernetes writes it: `20Gi` is binary, and `20G` decimal. */
function parseDisk(text: string): number {
  const [, amount, unit = '', binary] = /^(\d+(?:\.\d+)?)(?:([kmgt])(i)?b?)?$/i.exec(text) ?? []
  const power = unit === '' ? 0 : 'kmgt'.indexOf(unit.toLowerCase()) + 1
  const bytes = Number(amount) * (binary === undefined ? 1000 : 1024) ** power
  if (bytes >= 1e6) return bytes
  throw new InvalidArgumentError('Write a size with its unit, like 20Gi or 500M.')
}

function checkUsage(argument: string | undefined, code: string | undefined, command: JoinCommand): void {
  const { ephemeral = false, idleTimeout, lifetime, coordinatorTimeout, cores, memory, disk } = command
  const usage = (message: string, remedy: string) => new NightshiftError('NS_E_USAGE', message, { remedy })
  if (isJoinToken(argument ?? ''))
    throw usage(
      'other users can read a join token in an argument list',
      'pass it with --token-file FILE or "-" and stdin'
    )
  if (ephemeral && code === undefined)
    throw usage(
      '--ephemeral needs a join token',
      'save one from "nightshift join-token create NAME"; add --token-file FILE'
    )
  if (!ephemeral && isJoinToken(code ?? ''))
    throw usage('join tokens are for ephemeral workers', 'add --ephemeral, or use a code from "nightshift join --new"')
  if (!ephemeral && (idleTimeout ?? lifetime ?? coordinatorTimeout ?? cores ?? memory ?? disk) !== undefined)
    throw usage('timeouts, --lifetime, --cores, --memory and --disk are for ephemeral workers', 'add --ephemeral')
}

/** Runs the worker as a child process that never sees the join code. Ctrl-C reaches both. */
async function workInForeground(): Promise<number> {
  const args = [builtProgram('cli/main.js'), 'worker', '--data', dataDirectory('worker'), '--exit-with-parent']
  const worker = spawn(process.execPath, args, { stdio: ['inherit', 'inherit', 'inherit', 'ipc'] })
  process.on('SIGINT', () => undefined)
  process.on('SIGTERM', () => worker.kill('SIGTERM'))
  await once(worker, 'exit')
  return worker.exitCode ?? EXIT.error
}
