import { DateTime, IANAZone } from 'luxon'
import { schemaCheck } from '../../data/blocks/json-file.ts'
import { NightshiftError } from '../../model/errors.ts'
import {
  DEFAULT_PRICES,
  type OwnerProfile,
  type OwnerRules,
  type OwnerSettings,
  OwnerSettingsSchema,
  priceContradiction,
  PROFILE_RULES,
  WEEKDAYS
} from '../../model/owner-rules.ts'
import { describeErrors, wrongField } from '../../util/schema-errors.ts'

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
    if (rules.inUse[what] > rules.idle[what])
      throwConflict(
        `inUse.${what}`,
        rules.inUse[what],
        `idle.${what}`,
        rules.idle[what],
        'more would be taken while you use the machine than while you do not'
      )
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
    if (timeZone !== 'local' && !IANAZone.isValidZone(timeZone))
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

interface ScheduleState {
  readonly open: boolean
  /** when that changes next, milliseconds since the epoch; absent when it never does */
  readonly changesAt?: number
}

/** Day offsets to expand: a full week plus margins. */
const DAYS = [-1, 0, 1, 2, 3, 4, 5, 6, 7, 8]

/** Whether the schedule is open at `now`, and until when. Follows its time zone's daylight saving time. */
export function scheduleAt(schedule: OwnerRules['schedule'], now: number): ScheduleState {
  if (schedule === null) return { open: true }
  const spans = spansAround(schedule, now)
  const current = spans.find(({ from, to }) => from <= now && now < to)
  if (current !== undefined)
    return current.to - current.from >= 7 * 86_400_000 ? { open: true } : { open: true, changesAt: current.to }
  const next = spans.find(({ from }) => from > now)
  return { open: false, ...(next === undefined ? {} : { changesAt: next.from }) }
}

interface Span {
  readonly from: number
  readonly to: number
}

/** Open intervals, sorted and merged. */
function spansAround({ timeZone, hours }: NonNullable<OwnerRules['schedule']>, now: number): Span[] {
  const today = DateTime.fromMillis(now, { zone: timeZone }).startOf('day')
  const spans = DAYS.flatMap(offset => {
    const day = today.plus({ days: offset })
    const name = WEEKDAYS[day.weekday - 1] as (typeof WEEKDAYS)[number]
    return (hours[name] ?? []).map(text => spanOf(day, text)).filter(({ from, to }) => from < to)
  }).sort((a, b) => a.from - b.from)
  const joined: Span[] = []
  for (const span of spans) {
    const last = joined.at(-1)
    if (last !== undefined && span.from <= last.to)
      joined[joined.length - 1] = { from: last.from, to: Math.max(last.to, span.to) }
    else joined.push(span)
  }
  return joined
}

function spanOf(day: DateTime, text: string): Span {
  const [from = '', to = ''] = text.split('-')
  // compare the text, not the instants: a DST gap can move the start past the end
  return { from: at(day, from), to: at(to > from ? day : day.plus({ days: 1 }), to) }
}

function at(day: DateTime, clock: string): number {
  const [hour = 0, minute = 0] = clock.split(':').map(Number)
  return (hour === 24 ? day.plus({ days: 1 }).startOf('day') : day.set({ hour, minute })).toMillis()
}
