import { spawn } from 'node:child_process'
import type { Command } from 'commander'
import {
  joinWith,
  newJoinCode,
  localMachineRole,
  setUnsandboxed,
  ensureLocalWorker,
  localWorkerStatus
} from '../cluster/own-machine.ts'
import { NightshiftError } from '../model/errors.ts'
import { claimMachineRoot, dataDirectory } from '../util/paths.ts'
import { builtProgram } from '../util/program-files.ts'
import { readSecret } from './user-input.ts'
import { type Run, parseDurationOption, withOutput } from './options.ts'
import { type CommandOptions, EXIT, printResult, say } from './output.ts'
import { lifecycleHints, nextMachineLines, workerLine } from './machine-lines.ts'
import { allowProcessIsolationOption, decideUnsandboxed, type SandboxFlags } from './sandbox-consent.ts'

export function define(command: Command, run: Run): void {
  withOutput(command)
    .argument('[code]', 'join code printed by "nightshift up"; - reads it from a prompt or stdin')
    .option('--name <name>', 'display name of this machine; default: its hostname')
    .option('--foreground', 'run in the foreground')
    .option('--new', 'on the first machine: print another code')
    .option('--expires <time>', 'with --new: lifetime of the code, like 10m or 7d; default 1h', parseDurationOption)
    .addOption(allowProcessIsolationOption())
    .action(run(join))
}

interface JoinCommand extends CommandOptions, SandboxFlags {
  readonly name?: string
  readonly foreground?: boolean
  readonly new?: boolean
  /** milliseconds */
  readonly expires?: number
}

async function join(given: string | undefined, command: JoinCommand): Promise<number> {
  // Hide the code from other local users' process listings. Passing "-" avoids even the brief exposure.
  process.title = 'nightshift join'
  const code = given === '-' ? await readSecret('join code') : given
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
    coordinator = (await joinWith(code, name)).name
    say(`this machine belongs to ${coordinator} now`)
  }
  await setUnsandboxed(isUnsandboxed)
  if (foreground === true) return await workInForeground()
  await ensureLocalWorker()
  const status = await localWorkerStatus()
  printResult(output, { joined: coordinator, worker: status }, workerLine(status), ...lifecycleHints('worker'))
  return EXIT.done
}

/** Runs the worker as a child process that never sees the join code. Ctrl-C reaches both. */
async function workInForeground(): Promise<number> {
  const args = [builtProgram('cli/main.js'), 'worker', '--data', dataDirectory('worker'), '--exit-with-parent']
  const worker = spawn(process.execPath, args, { stdio: ['inherit', 'inherit', 'inherit', 'ipc'] })
  process.on('SIGINT', () => undefined)
  process.on('SIGTERM', () => worker.kill('SIGTERM'))
  return await new Promise((resolve, reject) =>
    worker.once('error', reject).once('exit', exit => resolve(exit ?? EXIT.error))
  )
}
