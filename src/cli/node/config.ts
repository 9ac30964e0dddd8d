import type { Command } from 'commander'
import { NightshiftError } from '../../model/errors.ts'
import { isSetting, type OwnerSettings } from '../../model/owner-rules.ts'
import { readOwnerRules, readRawSettings } from '../../node/owner-watch.ts'
import { addCommand, type Run } from '../options.ts'
import { jsonOrText } from '../../sdk/jobs/params.ts'
import { type CommandOptions, printResult, say } from '../output.ts'
import { parseSchedule } from '../../node/parse-schedule.ts'
import { settingsFile, withSetting, flattenRules, changeSettings } from '../../node/owner-settings.ts'

export function define(config: Command, run: Run): void {
  withOwnerSettings(addCommand(config, 'list', 'show the effective settings and which ones you changed')).action(
    run(list)
  )
  withOwnerSettings(
    addCommand(config, 'set <key> <value> [more...]', 'change settings, e.g. inUse.cpu 25 idle.cpu 80')
  ).action(run(setConfig))
  withOwnerSettings(addCommand(config, 'unset <keys...>', 'reset settings to the profile defaults')).action(
    run(unsetConfig)
  )
}

export interface ConfigCommand extends CommandOptions {
  readonly config?: string
}

/** Adds the options that locate a worker's settings file. */
export function withOwnerSettings(command: Command): Command {
  return command
    .option('--data <dir>', "worker data directory; default: your user's")
    .option('--config <file>', 'settings file; default: owner.json in the data directory')
}

async function list(command: ConfigCommand): Promise<void> {
  const file = settingsFile(command)
  const [settings, rules] = [await readRawSettings(file), await readOwnerRules(file)]
  printResult(
    command.output,
    { file, settings, rules },
    `profile  ${settings.profile ?? 'desktop'}`,
    ...Object.entries(rules).map(
      ([key, value]) => `${key}  ${JSON.stringify(value)}${key in settings ? '  (set)' : ''}`
    )
  )
  if (command.output !== 'json') say(`kept in ${file}; a running worker reloads it within two seconds`)
}

/** Sets dotted keys to JSON or plain-text values in one update, so their order does not matter. */
export async function setConfig(
  key: string,
  value: string,
  more: readonly string[],
  command: ConfigCommand
): Promise<void> {
  const pairs = [key, value, ...more]
  if (pairs.length % 2 !== 0)
    throw new NightshiftError('NS_E_USAGE', `"${pairs.at(-1) ?? ''}" has no value`, {
      remedy: 'write pairs: nightshift config set inUse.cpu 25 idle.cpu 80'
    })
  await change(command, settings => {
    let next: object = settings
    for (let i = 0; i < pairs.length; i += 2) {
      const [name = '', text = ''] = pairs.slice(i)
      next = withSetting(next, name.split('.'), valueOf(name, text))
    }
    return next
  })
}

function valueOf(key: string, text: string): unknown {
  const value = jsonOrText(text)
  return key === 'schedule' && typeof value === 'string' ? parseSchedule(value) : value
}

export async function unsetConfig(keys: readonly string[], command: ConfigCommand): Promise<void> {
  const unknown = keys.filter(key => !isSetting(key.split('.')[0] ?? ''))
  if (unknown.length > 0)
    throw new NightshiftError('NS_E_CONFIG', `there is no setting "${unknown.join('", "')}"`, {
      remedy: '"nightshift config list" shows all settings'
    })
  await change(command, settings =>
    keys.reduce<object>((rest, key) => withSetting(rest, key.split('.'), undefined), settings)
  )
}

/** Changes the settings, and prints the rules that changed with them. */
async function change(command: ConfigCommand, changed: (settings: OwnerSettings) => object): Promise<void> {
  // Tolerate invalid settings, since this command is how they get fixed.
  const file = settingsFile(command)
  const before = await readOwnerRules(file).then(flattenRules, () => new Map<string, string>())
  const rules = await changeSettings(command, changed)
  const after = flattenRules(rules)
  const names = [...new Set([...before.keys(), ...after.keys()])].filter(name => before.get(name) !== after.get(name))
  printResult(
    command.output,
    { file, settings: await readRawSettings(file), rules },
    names.length === 0 && 'nothing changes: that was in force already',
    ...names.map(name => `${name}  ${after.get(name) ?? 'none'}  (was ${before.get(name) ?? 'none'})`)
  )
}
