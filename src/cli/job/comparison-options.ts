import { Value } from '@sinclair/typebox/value'
import { type Command, InvalidArgumentError, Option } from 'commander'
import { type CompareRules, CompareRulesSchema } from '../../model/comparison.ts'
import { type FlagSetting, JOB_DETERMINISMS } from '../../model/job-settings.ts'
import { settingOption } from './setting-options.ts'
import { tryParseJson } from '../../util/json.ts'

/** The settings whose options `withComparisonOptions` adds. */
export const COMPARISON_OPTIONS: readonly FlagSetting[] = ['check', 'tolerance', 'compare', 'determinism', 'distrust']

/** Adds the options that say how results are compared, and whose are not wanted. */
export function withComparisonOptions(command: Command, determinisms: readonly string[] = JOB_DETERMINISMS): Command {
  const through = new Option(
    '--compare-through <glob=command>',
    'compare what this command prints for the file {}, repeatable'
  )
  const determinism = settingOption('determinism').choices(determinisms)
  const parseChoice = determinism.parseArg
  determinism.argParser((kind: string, before: unknown) => {
    if (kind !== 'self-checked') return parseChoice?.(kind, before)
    throw new InvalidArgumentError('That needs an app with a "checker" script; "nightshift app new" makes an app.')
  })
  // both options fill the same rules
  through.attributeName = () => 'compare'
  return command
    .addOption(settingOption('check'))
    .addOption(settingOption('tolerance'))
    .addOption(settingOption('compare').argParser(withRules))
    .addOption(through.argParser(withThroughRule))
    .addOption(determinism)
    .addOption(settingOption('distrust'))
}

function withRules(text: string, before: CompareRules = {}): CompareRules {
  const rules = tryParseJson(text)
  if (rules === undefined) throw new InvalidArgumentError(`It is not JSON. ${EXAMPLE}`)
  const error = Value.Errors(CompareRulesSchema, rules).First()
  if (error !== undefined)
    throw new InvalidArgumentError(`${error.path.replaceAll('~1', '/').slice(1)} ${error.message}. ${EXAMPLE}`.trim())
  const added = Object.entries(rules as CompareRules).map(([glob, rule]) => [glob, { ...before[glob], ...rule }])
  return { ...before, ...(Object.fromEntries(added) as CompareRules) }
}

const EXAMPLE = `Write it like '{"*.csv": {"relative": 1e-9}, "*.log": {"ignore": true}}'.`

function withThroughRule(text: string, before: CompareRules = {}): CompareRules {
  const [, glob, through] = /^([^=]+)=(.+)$/s.exec(text) ?? []
  if (glob === undefined) throw new InvalidArgumentError(`Write it like '*.tbl=grep -v "^#" {}'.`)
  return withRules(JSON.stringify({ [glob]: { through } }), before)
}
