// Turns the declarations of model/job-settings.ts into options.
import type { TSchema } from '@sinclair/typebox'
import { type Command, InvalidArgumentError, Option } from 'commander'
import { BYC_PATTERN } from '../../model/bytechip.ts'
import { type FlagSetting, JOB_SETTINGS, type SettingFlag } from '../../model/job-settings.ts'
import { parseMemory } from '../map/option-values.ts'
import { integerInRange, numberIn, parseNonNegativeNumber, repeatable } from '../options.ts'

/** Whether the options describe a new job, or change one that exists. */
type Purpose = 'submit' | 'update'

/** Values that are not written the way their schema says. */
const PARSERS: Partial<Record<FlagSetting, (text: string) => unknown>> = {
  budget: byteChips,
  maxPrice: byteChips,
  memoryMiB,
  jobTimeout: parseNonNegativeNumber
}

/** Stands for an exclusive minimum of 0 seconds. */
const MIN_SECONDS = 0.001

export function addSettings(command: Command, names: readonly FlagSetting[], purpose: Purpose): Command {
  for (const name of names) {
    const { schema, flag }: { schema: TSchema; flag: SettingFlag } = JOB_SETTINGS[name]
    command.addOption(settingOption(name, purpose))
    if (flag.negatedHelp !== undefined && (purpose === 'update' || schema.default !== false))
      command.option(flag.usage.replace('--', '--no-'), flag.negatedHelp)
  }
  return command
}

export function settingOption(name: FlagSetting, purpose: Purpose = 'submit'): Option {
  const { schema, flag }: { schema: TSchema; flag: SettingFlag } = JOB_SETTINGS[name]
  const option = new Option(flag.usage, purpose === 'update' ? (flag.updateHelp ?? flag.help) : helpOf(flag, schema))
  const parser = PARSERS[name]
  if (parser !== undefined) return option.argParser(parser)
  const { type, minimum = MIN_SECONDS, maximum = Number.MAX_SAFE_INTEGER, anyOf } = schema as ValueSchema
  if (type === 'integer') return option.argParser(integerInRange(minimum, maximum))
  if (type === 'number') return option.argParser(numberIn(minimum, maximum))
  if (type === 'array') return option.argParser(repeatable)
  if (anyOf !== undefined) return option.choices(anyOf.map(choice => choice.const))
  return option
}

interface ValueSchema {
  readonly type?: string
  readonly minimum?: number
  readonly maximum?: number
  readonly anyOf?: readonly { readonly const: string }[]
}

function helpOf({ help, defaultText }: SettingFlag, schema: TSchema): string {
  if (defaultText !== undefined) return `${help}; default ${defaultText}`
  return typeof schema.default === 'number' ? `${help}; default ${schema.default}` : help
}

function memoryMiB(text: string): number {
  const mib = Math.ceil(parseMemory(text) * 1024)
  if (mib >= 512 && mib <= 4 * 1024 ** 2) return mib
  throw new InvalidArgumentError('It must be a size from 512M to 4T, like 3G.')
}

/** Validates a ByteChip amount, which the API takes as a string. */
export function byteChips(text: string): string {
  if (!BYC_PATTERN.test(text))
    throw new InvalidArgumentError('It must be an amount of ByteChips such as 2.5, with at most 9 decimals.')
  return text
}
