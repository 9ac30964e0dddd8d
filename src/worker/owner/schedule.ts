import { type OwnerRules, WEEKDAYS } from '../../model/owner-rules.ts'
import { orUndefined } from '../../util/fallible.ts'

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
  const zone = timeZone === 'local' ? Temporal.Now.timeZoneId() : timeZone
  const today = Temporal.Instant.fromEpochMilliseconds(Math.floor(now)).toZonedDateTimeISO(zone).toPlainDate()
  const spans = DAYS.flatMap(offset => {
    const day = today.add({ days: offset })
    const name = WEEKDAYS[day.dayOfWeek - 1] as (typeof WEEKDAYS)[number]
    return (hours[name] ?? []).map(text => spanOf(day, text, zone)).filter(({ from, to }) => from < to)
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

function spanOf(day: Temporal.PlainDate, text: string, zone: string): Span {
  const [from = '', to = ''] = text.split('-')
  // compare the text, not the instants: a DST gap can move the start past the end
  return { from: at(day, from, zone), to: at(to > from ? day : day.add({ days: 1 }), to, zone) }
}

/** `clock` can be 24:00. */
function at(day: Temporal.PlainDate, clock: string, zone: string): number {
  const [hours = 0, minutes = 0] = clock.split(':').map(Number)
  return day.toPlainDateTime().add({ hours, minutes }).toZonedDateTime(zone).epochMilliseconds
}

export function isTimeZone(name: string): boolean {
  return orUndefined(() => new Intl.DateTimeFormat('en', { timeZone: name })) !== undefined
}
