import { NightshiftError } from '../model/errors.ts'
import { type OwnerRules, WEEKDAYS } from '../model/owner-rules.ts'

type Weekday = (typeof WEEKDAYS)[number]

const GROUPS: Readonly<Record<string, readonly Weekday[]>> = {
  weekdays: WEEKDAYS.slice(0, 5),
  weekend: WEEKDAYS.slice(5),
  weekends: WEEKDAYS.slice(5)
}
/** Filler words, which are ignored. */
const FILLERS = /\b(every|each|day|night|daily|nights|days|at|from|on|and|between|the|o'clock)\b|,/g
const HOURS = /(\d{1,2})(?::(\d{2}))?\s*(?:-|–|to|until|till)\s*(\d{1,2})(?::(\d{2}))?/
const EXAMPLES = '"22:00-06:00", "every night from 22 to 6" or "weekdays 19-7; weekends 0-24"'

/**
 * Parses a natural-language schedule: `;`-separated time ranges, each optionally preceded by days.
 * @throws NS_E_CONFIG with examples
 */
export function parseSchedule(text: string): OwnerRules['schedule'] {
  const written = text.trim().toLowerCase()
  if (written === 'always' || written === 'none') return null
  const hours: Partial<Record<Weekday, string[]>> = {}
  for (const part of written.split(';')) {
    const [match, from, fromMinute = '00', to, toMinute = '00'] = HOURS.exec(part) ?? []
    if (match === undefined || from === undefined || to === undefined) throw invalidSchedule(text)
    const span = `${from.padStart(2, '0')}:${fromMinute}-${to.padStart(2, '0')}:${toMinute}`
    for (const day of daysOf(part.replace(match, ' '), text)) hours[day] = [...(hours[day] ?? []), span]
  }
  return { timeZone: 'local', hours }
}

function daysOf(words: string, text: string): readonly Weekday[] {
  const names = words.replaceAll(FILLERS, ' ').split(/\s+/).filter(Boolean)
  if (names.length === 0) return WEEKDAYS
  return names.flatMap(name => {
    const [first, last] = name.split('-').map(dayOf)
    if (Object.hasOwn(GROUPS, name)) return GROUPS[name] ?? []
    if (first === undefined || (name.includes('-') && last === undefined)) throw invalidSchedule(text)
    const [start, end] = [WEEKDAYS.indexOf(first), WEEKDAYS.indexOf(last ?? first)]
    // "sat-mon" wraps around the week
    return end >= start ? WEEKDAYS.slice(start, end + 1) : [...WEEKDAYS.slice(start), ...WEEKDAYS.slice(0, end + 1)]
  })
}

/** "mon", "monday" and "mondays" are the same. */
function dayOf(name: string): Weekday | undefined {
  return name.length < 3 ? undefined : WEEKDAYS.find(day => day.startsWith(name) || `${day}s` === name)
}

function invalidSchedule(text: string): NightshiftError {
  return new NightshiftError('NS_E_CONFIG', `"${text}" is not understood as a schedule`, {
    remedy: `write it like ${EXAMPLES}, or "always"`
  })
}
