import { TEXT_INPUT, TIMEZONE } from '../input/parameters.ts'
import { LOSSY } from '../losses.ts'

export const ABOUT_TIMES = `The format and position of the time are detected for each file: ISO 8601, syslog, web server
logs, epoch numbers, JSON fields and others. A line without a time, such as one of a stack
trace, stays with the line before.`

const TEXT = { type: 'string', minLength: 1, maxLength: 1024 } as const

export const LOG_PARAMS = {
  format: { ...TEXT, description: 'How times are written, as for strptime: "%d/%m/%y %H:%M:%S"' },
  pattern: { ...TEXT, description: 'Regular expression whose first group is the time of a line' },
  field: { ...TEXT, description: 'Field of a JSON line that has its time, with dots for inner ones' },
  timezone: TIMEZONE,
  year: { type: 'integer', minimum: 1970, maximum: 9999, description: 'Year in which logs without years begin' },
  ...TEXT_INPUT,
  ...LOSSY
} as const

export const TIME_REMEDY = 'describe its times with "format" (such as "%d/%m/%y %H:%M:%S"), "pattern" or "field"'
