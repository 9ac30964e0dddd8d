import { type Command, InvalidArgumentError, Option } from 'commander'
import { parseDuration } from '../util/duration.ts'

/** A command handler. Returns the exit code; undefined means 0. */
type Action = (...args: never[]) => Promise<number | void>

/** Wraps an action as a commander callback. */
export type Run = (action: Action) => (...args: unknown[]) => Promise<void>

/** Imports an action on first use, to keep startup fast. */
export function lazyAction(load: () => Promise<Action>): Action {
  return async (...args) => await (await load())(...args)
}

/** Adds a subcommand with the common options. `spec` is its name and arguments. */
export function addCommand(parent: Command, spec: string, description: string): Command {
  return withOutput(parent.command(spec).description(description))
}

export function withOutput(command: Command): Command {
  return command.addOption(new Option('--output <format>', 'output format').choices(['table', 'json']).default('table'))
}

export function withCoordinator(command: Command): Command {
  return command.option('--data <dir>', 'data directory of the coordinator')
}

export function coordinatorCommands(parent: Command): (spec: string, description: string) => Command {
  return (spec, description) => withCoordinator(addCommand(parent, spec, description))
}

/** Option for commands that run an app locally. */
export const ALLOW_PROCESS_ISOLATION = [
  '--allow-process-isolation',
  'skip the confirmation if no sandbox is available; the app then has your full privileges'
] as const

/** Parser for a number in an inclusive range. Commander adds the option name and value to errors. */
export function numberIn(min: number, max: number, kind = 'a number'): (text: string) => number {
  return text => {
    const value = Number(text)
    if (text.trim() === '' || !Number.isFinite(value)) throw new InvalidArgumentError(`It must be ${kind}.`)
    if (value < min || value > max) throw new InvalidArgumentError(`It must be ${kind} from ${min} to ${max}.`)
    return value
  }
}

export function integerInRange(min: number, max: number): (text: string) => number {
  return text => {
    const value = numberIn(min, max, 'a whole number')(text)
    if (!Number.isSafeInteger(value)) throw new InvalidArgumentError('It must be a whole number.')
    return value
  }
}

export const parseNonNegativeNumber = numberIn(0, Number.MAX_SAFE_INTEGER)
export const parseNonNegativeInt = integerInRange(0, Number.MAX_SAFE_INTEGER)

/** Parses a duration like `90s`, `1h30m` or `1d` into milliseconds. */
export function parseDurationOption(text: string): number {
  const value = parseDuration(text)
  if (Number.isFinite(value) && value >= 1) return value
  throw new InvalidArgumentError('It must be a length of time, like 30m, 2h or 30d.')
}

export function repeatable(value: string, before: readonly string[] | undefined): readonly string[] {
  return [...(before ?? []), value]
}

/** For a command that saves a result in a directory. */
export function overwriteOption(): Option {
  return new Option('--overwrite', "let the output replace another job's output, and files of the same name")
}
