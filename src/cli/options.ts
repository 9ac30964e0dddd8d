import { type Command, InvalidArgumentError, Option } from 'commander'
import type { StringValue } from 'ms'
import ms from 'ms'

/** What a command does with its arguments and options. Returns the exit code; nothing means 0. */
type Action = (...args: never[]) => Promise<number | void>

/** Makes an action the function that commander calls. */
export type Run = (action: Action) => (...args: unknown[]) => Promise<void>

/** An action whose file is loaded only when it runs, so that other commands start fast. */
export function later(load: () => Promise<Action>): Action {
  return async (...args) => await (await load())(...args)
}

/** Adds a command with the options that every command takes. `spec` has its name and arguments. */
export function addCommand(parent: Command, spec: string, description: string): Command {
  return withOutput(parent.command(spec).description(description))
}

export function withOutput(command: Command): Command {
  return command.addOption(
    new Option('--output <format>', 'how results are printed').choices(['table', 'json']).default('table')
  )
}

/** For commands that ask a coordinator. */
export function withCoordinator(command: Command): Command {
  return command.option('--data <dir>', 'data folder of the coordinator to talk to')
}

/** For commands that run an app here. */
export const ALLOW_PROCESS_ISOLATION = [
  '--allow-process-isolation',
  'run the app without a question although this machine cannot isolate it: it can do everything you can'
] as const

/** Reads a number from `least` to `most`. Commander adds the option and the value to its error. */
export function numberIn(least: number, most: number, kind = 'a number'): (text: string) => number {
  return text => {
    const value = Number(text)
    if (text.trim() === '' || !Number.isFinite(value)) throw new InvalidArgumentError(`It must be ${kind}.`)
    if (value < least || value > most) throw new InvalidArgumentError(`It must be ${kind} from ${least} to ${most}.`)
    return value
  }
}

export function wholeIn(least: number, most: number): (text: string) => number {
  return text => {
    const value = numberIn(least, most, 'a whole number')(text)
    if (!Number.isSafeInteger(value)) throw new InvalidArgumentError('It must be a whole number.')
    return value
  }
}

export const anyNumber = numberIn(0, Number.MAX_SAFE_INTEGER)
export const anyWhole = wholeIn(0, Number.MAX_SAFE_INTEGER)

/** Milliseconds of a time like `90s`, `30m`, `2h` and `1d`. */
export function someTime(text: string): number {
  const value = /^\d+(\.\d+)?\s*[a-z]+$/i.test(text) ? (ms(text as StringValue) as number | undefined) : undefined
  if (value !== undefined && Number.isFinite(value) && value >= 1) return value
  throw new InvalidArgumentError('It must be a length of time, like 30m, 2h or 30d.')
}

/** Collects the values of an option that may be repeated. */
export function repeatable(value: string, before: readonly string[] | undefined): readonly string[] {
  return [...(before ?? []), value]
}
