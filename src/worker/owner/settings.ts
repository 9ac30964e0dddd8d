import { schemaCheck } from '../../data/blocks/json-file.ts'
import { NightshiftError } from '../../model/errors.ts'
import {
  DEFAULT_PRICES,
  type OwnerProfile,
  type OwnerRules,
  type OwnerSettings,
  OwnerSettingsSchema,
  priceContradiction,
  PROFILE_RULES
} from '../../model/owner-rules.ts'
import { describeErrors, wrongField } from '../../util/schema-errors.ts'
import { isTimeZone } from './schedule.ts'

const DEFAULT_PROFILE: OwnerProfile = 'desktop'

const check = schemaCheck(OwnerSettingsSchema)

/**
 * Validates the owner's settings and fills in profile defaults.
 * @throws NS_E_CONFIG naming the malformed or conflicting settings
 */
export function rulesOf(written: unknown): OwnerRules {
  const errors = check(written)
  if (errors !== undefined)
    throw configError(`the settings are not valid: ${describeErrors(errors)}`, remedyFor(wrongField(errors)))
  const { profile = DEFAULT_PROFILE, inUse, idle, coordinators, apps, images, ...plain } = written as OwnerSettings
  const base = PROFILE_RULES[profile]
  const rules: OwnerRules = {
    ...base,
    ...plain,
    ...capsOf(base, inUse, idle),
    coordinators: { ...base.coordinators, ...coordinators },
    apps: { ...base.apps, ...apps },
    images: { ...base.images, ...images }
  }
  checkContradictions(rules, written as OwnerSettings)
  return rules
}

/** Adjusts default caps so that they never conflict with explicit ones. */
function capsOf(
  base: OwnerRules,
  inUse: OwnerSettings['inUse'] = {},
  idle: OwnerSettings['idle'] = {}
): Pick<OwnerRules, 'inUse' | 'idle'> {
  const cap = (what: 'cpu' | 'memory'): readonly [inUse: number, idle: number] => [
    inUse[what] ?? Math.min(base.inUse[what], idle[what] ?? 100),
    idle[what] ?? Math.max(base.idle[what], inUse[what] ?? 0)
  ]
  const [[cpuInUse, cpuIdle], [memoryInUse, memoryIdle]] = [cap('cpu'), cap('memory')]
  return { inUse: { cpu: cpuInUse, memory: memoryInUse }, idle: { cpu: cpuIdle, memory: memoryIdle } }
}

/** Rejects conflicting settings, since guessing could offer more than the owner intended. */
function checkContradictions(rules: OwnerRules, written: OwnerSettings): void {
  for (const what of ['cpu', 'memory'] as const) {
    const why = 'more would be taken while you use the machine than while you do not'
    if (rules.inUse[what] > rules.idle[what])
      throwConflict(`inUse.${what}`, rules.inUse[what], `idle.${what}`, rules.idle[what], why)
  }
  if (written.whenInUse === 'pause' && written.inUse !== undefined)
    throwConflict('whenInUse', 'pause', 'inUse', written.inUse, 'caps have no effect while paused')
  const { pauseAbove, inUseAbove } = written
  if (typeof pauseAbove === 'number' && inUseAbove !== undefined && pauseAbove < inUseAbove)
    throwConflict('pauseAbove', pauseAbove, 'inUseAbove', inUseAbove, 'it would pause before it counts as in use')
  for (const list of ['coordinators', 'apps', 'images'] as const) {
    const both = rules[list].allow.find(pattern => rules[list].deny.includes(pattern))
    if (both !== undefined) throwConflict(`${list}.allow`, both, `${list}.deny`, both, 'it cannot be both')
  }
  const prices = { ...DEFAULT_PRICES, ...rules.price }
  const clash = priceContradiction(prices)
  if (clash !== undefined)
    throwConflict(`price.${clash.one}`, prices[clash.one], `price.${clash.other}`, prices[clash.other], clash.why)
  if (rules.schedule !== null) {
    const { timeZone, hours } = rules.schedule
    if (timeZone !== 'local' && !isTimeZone(timeZone))
      throw configError(
        `the setting "schedule.timeZone" names no time zone: ${timeZone}`,
        'write an IANA name like "Europe/Vienna", or "local"'
      )
    if (Object.values(hours).every(spans => (spans ?? []).length === 0))
      throw configError(
        'the setting "schedule.hours" has no hours: this machine would never work',
        'add hours, or set "schedule" to null'
      )
    for (const [day, spans] of Object.entries(hours)) {
      const empty = (spans ?? []).find(span => span.slice(0, 5) === span.slice(6))
      if (empty !== undefined)
        throw configError(
          `the setting "schedule.hours.${day}" has the span ${empty}, which is empty`,
          'a whole day is 00:00-24:00'
        )
    }
  }
}

/** Command-line examples for structured settings. */
const EXAMPLES: readonly (readonly [RegExp, string])[] = [
  [/^schedule/, `schedule "weekdays 19-7; weekends 0-24"`],
  [/^traffic/, `traffic '{"gib": 50, "days": 30}'`],
  [/^(coordinators|apps|images)/, `apps.deny '["name*"]'`],
  [/^weights/, 'weights.PEER-ID 3'],
  [/^price\.script$/, `price.script '["/home/me/price", "--night"]'`]
]

function remedyFor(setting: string): string {
  const example = EXAMPLES.find(([pattern]) => pattern.test(setting))?.[1]
  return example === undefined
    ? 'see "nightshift config list" for the available settings'
    : `write it like: nightshift config set ${example}`
}

function throwConflict(one: string, value: unknown, other: string, otherValue: unknown, why: string): never {
  throw configError(
    `the settings "${one}" (${JSON.stringify(value)}) and "${other}" ` +
      `(${JSON.stringify(otherValue)}) contradict each other: ${why}`,
    `change "${one}" or "${other}", or both at once: nightshift config set ${one} VALUE ${other} VALUE`
  )
}

function configError(what: string, remedy: string): NightshiftError {
  return new NightshiftError('NS_E_CONFIG', what, { remedy })
}
