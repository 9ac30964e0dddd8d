// A weekly schedule as a grid of hours. It keeps every minute, so that hours which nobody paints stay as they were.
import { type OwnerRules, WEEKDAYS } from '../../../model/owner-rules.ts'

type Schedule = OwnerRules['schedule']
/** One flag for each minute, from Monday 00:00. */
export type Week = readonly boolean[]

const DAY = 24 * 60
const WEEK = 7 * DAY

export function weekByHours(isOn: (day: number, hour: number) => boolean): Week {
  return Array.from({ length: WEEK }, (_, minute) => isOn(Math.floor(minute / DAY), Math.floor((minute % DAY) / 60)))
}

export function withHour(week: Week, day: number, hour: number, isOn: boolean): Week {
  const start = day * DAY + hour * 60
  return [...week].fill(isOn, start, start + 60)
}

export function stateOfHour(week: Week, day: number, hour: number): boolean | 'mixed' {
  const start = day * DAY + hour * 60
  const minutes = week.slice(start, start + 60)
  if (!minutes.includes(true)) return false
  return minutes.includes(false) ? 'mixed' : true
}

export function weekOf(schedule: Schedule): Week {
  const week = Array.from({ length: WEEK }, () => schedule === null)
  for (const [day, name] of WEEKDAYS.entries())
    for (const span of schedule?.hours[name] ?? []) {
      const [from = 0, to = DAY] = span.split('-').map(time => Number(time.slice(0, 2)) * 60 + Number(time.slice(3)))
      // "22:00-06:00" ends on the next day
      for (let minute = from; minute < (to > from ? to : to + DAY); minute++) week[(day * DAY + minute) % WEEK] = true
    }
  return week
}

/** Null means always. */
export function scheduleOfWeek(week: Week, timeZone: string): Schedule {
  if (week.every(Boolean)) return null
  const days = WEEKDAYS.map((name, day) => [name, spansOf(week.slice(day * DAY, (day + 1) * DAY))] as const)
  return { timeZone, hours: Object.fromEntries(days) }
}

function spansOf(day: readonly boolean[]): string[] {
  return day.flatMap((isOn, minute) => {
    if (!isOn || day[minute - 1] === true) return []
    const end = day.indexOf(false, minute)
    return [`${clock(minute)}-${clock(end < 0 ? DAY : end)}`]
  })
}

function clock(minute: number): string {
  return [Math.floor(minute / 60), minute % 60].map(part => String(part).padStart(2, '0')).join(':')
}
