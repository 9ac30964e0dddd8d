/** Drops the `false` entries from a list of conditional strings. */
export function present(...texts: readonly (string | false)[]): string[] {
  return texts.filter(text => text !== false)
}

const DAY_S = 86_400

export function formatDuration(ms: number): string {
  const seconds = Math.round(ms / 1000)
  if (seconds < 60) return `${seconds} s`
  if (seconds >= 2 * DAY_S) return `${Math.floor(seconds / DAY_S)} days`
  return seconds < 3600 ? inTwoUnits(seconds, 'min', 's') : inTwoUnits(Math.floor(seconds / 60), 'h', 'min')
}

/** "4 min 30 s", "4 min". */
function inTwoUnits(smalls: number, large: string, small: string): string {
  return `${Math.floor(smalls / 60)} ${large}${smalls % 60 === 0 ? '' : ` ${smalls % 60} ${small}`}`
}

/** Like `formatDuration`, with fractions below 10 s. */
export function formatShortDuration(ms: number): string {
  return ms < 10_000 ? `${Math.round(ms / 10) / 100} s` : formatDuration(ms)
}

/** Compact local time: "21:00" today, "Mon 21:00" this week, otherwise "17 Dec 2026". */
export function formatTime(at: number, now = Date.now()): string {
  const [date, today] = [new Date(at), new Date(now)]
  const isNear = Math.abs(at - now) < 6 * DAY_S * 1000
  if (!isNear) return date.toLocaleDateString('en-GB', { day: 'numeric', month: 'short', year: 'numeric' })
  const clock = date.toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' })
  if (date.toDateString() === today.toDateString()) return clock
  return `${date.toLocaleDateString('en-GB', { weekday: 'short' })} ${clock}`
}

/** Formats an API timestamp, or returns `none` for null. */
export function timeText(time: string | null, none = ''): string {
  return time === null ? none : formatTime(Date.parse(time))
}

/** Local time to the second, for the ledger and logs: 2026-12-17 09:30:00. */
export function exactTime(at: number): string {
  return new Date(at).toLocaleString('sv')
}

export function formatBytes(count: number): string {
  if (count < 1024) return `${count} B`
  const units = ['KiB', 'MiB', 'GiB', 'TiB']
  let value = count
  let unit = -1
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024
    unit++
  }
  return `${value.toFixed(1)} ${units[unit] ?? ''}`
}

/** Rounds ByteChips for display, e.g. 0.002777778 to 0.0028. JSON and the ledger keep exact amounts. */
export function roundedAmount(amount: string): string {
  const value = Number(amount)
  const digits = Math.abs(value) < 1 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 2 }
  return value.toLocaleString('en', { ...digits, useGrouping: false })
}

/** "paused by its owner (OWNER_PAUSED)": the code is for searching. */
export function reasonText({ text, code }: { readonly text: string; readonly code: string }): string {
  return `${text} (${code})`
}
