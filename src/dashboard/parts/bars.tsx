import { Text } from '@mantine/core'

interface Bar {
  readonly name: string
  readonly value: number
}

/** A bar chart, marked up as a list for screen readers. */
export function Bars({
  label,
  bars,
  format
}: {
  label: string
  bars: readonly Bar[]
  format: (value: number) => string
}) {
  const maxValue = Math.max(...bars.map(({ value }) => value), Number.MIN_VALUE)
  return (
    <ul className="bars" aria-label={label}>
      {bars.map(({ name, value }) => (
        <li key={name}>
          <Text size="xs" className="numbers" c="dimmed">
            {value === 0 ? '' : format(value)}
          </Text>
          <i
            style={{ height: `${Math.max(value === 0 ? 1 : 4, (value / maxValue) * 100)}%` }}
            data-none={value === 0}
          />
          <Text size="xs" c="dimmed" className="numbers">
            {name}
          </Text>
        </li>
      ))}
    </ul>
  )
}

/** Bars for recent months, oldest first. */
export function lastMonths(months: number, valueOf: (month: string) => number): Bar[] {
  return Array.from({ length: months }, (_, i) => {
    const today = new Date()
    const at = new Date(Date.UTC(today.getUTCFullYear(), today.getUTCMonth() - (months - 1 - i)))
    const value = valueOf(at.toISOString().slice(0, 7))
    return { name: at.toLocaleDateString('en-GB', { month: 'short', timeZone: 'UTC' }), value }
  })
}

const DAYS = 14

/** Bars for recent days, oldest first. */
export function lastDays(valueOf: (date: string) => number): Bar[] {
  return Array.from({ length: DAYS }, (_, i) => {
    const at = new Date(Date.now() - (DAYS - 1 - i) * 86_400_000)
    const name = i === DAYS - 1 ? 'today' : at.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })
    return { name, value: valueOf(at.toISOString().slice(0, 10)) }
  })
}
