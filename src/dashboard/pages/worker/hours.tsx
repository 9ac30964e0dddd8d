import { Button, Group, Text } from '@mantine/core'
import { useState } from 'react'
import { WEEKDAYS } from '../../../model/owner-rules.ts'
import { quotedForPasting } from '../../parts/command.tsx'
import { PageHead, Panel } from '../../parts/shell.tsx'
import { QueryView, MutedText } from '../../parts/states.tsx'
import { saveOwnerSettings, type Schedule, useOwnerSettings } from './settings.ts'

const HOURS = Array.from({ length: 24 }, (_, hour) => hour)
const WHOLE_HOURS = /^\d\d:00-\d\d:00$/
type Week = readonly (readonly boolean[])[]

const week = (isOn: (day: number, hour: number) => boolean): Week =>
  WEEKDAYS.map((_, day) => HOURS.map(hour => isOn(day, hour)))

const PATTERNS: Readonly<Record<string, Week>> = {
  Always: week(() => true),
  'At night': week((_, hour) => hour >= 22 || hour < 6),
  'Nights and weekends': week((day, hour) => day >= 5 || hour >= 19 || hour < 7)
}

/** Editor for the worker's weekly schedule. */
export function WorkerHoursPage() {
  const answer = useOwnerSettings()
  return (
    <>
      <PageHead
        title="Hours"
        about="When this machine may work for others. Click and drag to select hours."
        commands={{
          'Nights only': `nightshift config set schedule ${quotedForPasting('every night from 22 to 6')}`,
          Always: 'nightshift config set schedule always'
        }}
      />
      <Panel>
        <QueryView of={answer}>
          {({ rules }) => <Painter key={JSON.stringify(rules.schedule)} saved={rules.schedule} />}
        </QueryView>
      </Panel>
    </>
  )
}

function Painter({ saved }: { saved: Schedule }) {
  const first = weekOf(saved)
  const timeZone = saved?.timeZone ?? 'local'
  const partialSpan = Object.values(saved?.hours ?? {})
    .flat()
    .find(span => !WHOLE_HOURS.test(span))
  const [hours, setHours] = useState(first)
  /** the value painted while dragging */
  const [brush, setBrush] = useState<boolean>()
  const paint = (day: number, hour: number, isOn: boolean): void =>
    setHours(before => before.map((row, i) => (i === day ? row.map((was, k) => (k === hour ? isOn : was)) : row)))
  const move = (event: React.KeyboardEvent, day: number, hour: number): void => {
    const [down, right] = ARROWS[event.key] ?? []
    if (down === undefined || right === undefined) return
    event.preventDefault()
    const next = `hour-${(day + down + 7) % 7}-${(hour + right + 24) % 24}`
    document.getElementById(next)?.focus()
  }
  const isChanged = JSON.stringify(hours) !== JSON.stringify(first)
  const isEmpty = !hours.flat().includes(true)
  return (
    <div onPointerUp={() => setBrush(undefined)} onPointerLeave={() => setBrush(undefined)}>
      <Group mb="md" gap="xs">
        {Object.entries(PATTERNS).map(([name, pattern]) => (
          <Button key={name} size="xs" variant="default" onClick={() => setHours(pattern)}>
            {name}
          </Button>
        ))}
      </Group>
      <div className="week" role="group" aria-label="Hours of the week; arrow keys move, space changes">
        <span />
        {HOURS.map(hour => (
          <Text key={hour} size="xs" c="dimmed" className="numbers" aria-hidden>
            {hour % 3 === 0 ? hour : ''}
          </Text>
        ))}
        {WEEKDAYS.map((day, i) => [
          <Text key={day} size="xs" c="dimmed" className="day">
            {day.slice(0, 1).toUpperCase() + day.slice(1, 3)}
          </Text>,
          ...HOURS.map(hour => {
            const isOn = hours[i]?.[hour] === true
            return (
              <button
                key={`${day} ${hour}`}
                id={`hour-${i}-${hour}`}
                type="button"
                tabIndex={i === 0 && hour === 0 ? 0 : -1}
                aria-pressed={isOn}
                aria-label={`${day} ${hour} to ${hour + 1}`}
                onPointerDown={event => {
                  event.currentTarget.releasePointerCapture(event.pointerId)
                  setBrush(!isOn)
                  paint(i, hour, !isOn)
                }}
                onPointerEnter={() => {
                  if (brush !== undefined) paint(i, hour, brush)
                }}
                onKeyDown={event => {
                  if (event.key === ' ' || event.key === 'Enter') {
                    event.preventDefault()
                    paint(i, hour, !isOn)
                  } else move(event, i, hour)
                }}
              />
            )
          })
        ])}
      </div>
      <Group mt="lg">
        <Button
          disabled={!isChanged || isEmpty || partialSpan !== undefined}
          onClick={() => void saveOwnerSettings({ schedule: scheduleOfWeek(hours, timeZone) }, 'Schedule saved')}
        >
          Save schedule
        </Button>
        <MutedText>
          {hours.flat().filter(Boolean).length} of 168 hours a week, in{' '}
          {timeZone === 'local' ? 'the time zone of this machine' : timeZone}
        </MutedText>
      </Group>
      {isEmpty && <MutedText>Select at least one hour. To stop lending, pause the worker.</MutedText>}
      {partialSpan !== undefined && (
        <MutedText>
          Your schedule has {partialSpan}, and this grid holds only whole hours. Change it with "nightshift config set
          schedule".
        </MutedText>
      )}
    </div>
  )
}

const ARROWS: Readonly<Record<string, readonly [down: number, right: number]>> = {
  ArrowUp: [-1, 0],
  ArrowDown: [1, 0],
  ArrowLeft: [0, -1],
  ArrowRight: [0, 1]
}

/** Converts a schedule to an hourly grid. Partial hours count as whole ones. */
export function weekOf(schedule: Schedule): Week {
  if (schedule === null) return week(() => true)
  const hours = WEEKDAYS.map(() => HOURS.map(() => false))
  WEEKDAYS.forEach((day, i) => {
    for (const span of schedule.hours[day] ?? []) {
      const [from = 0, to = 24] = span.split('-').map(time => Number(time.slice(0, 2)) + Number(time.slice(3)) / 60)
      // "22:00-06:00" ends on the next day
      for (let hour = Math.floor(from); hour < (to > from ? to : to + 24); hour++) {
        const row = hours[(i + Math.floor(hour / 24)) % 7]
        if (row !== undefined) row[hour % 24] = true
      }
    }
  })
  return hours
}

/** Converts an hourly grid to a schedule; null means always. */
export function scheduleOfWeek(hours: Week, timeZone = 'local'): Schedule {
  if (hours.every(row => row.every(Boolean))) return null
  const two = (hour: number): string => `${String(hour).padStart(2, '0')}:00`
  const spansOf = (row: readonly boolean[]): string[] =>
    row.flatMap((isOn, hour) => {
      if (!isOn || row[hour - 1] === true) return []
      const end = row.findIndex((it, later) => later > hour && !it)
      return [`${two(hour)}-${two(end < 0 ? 24 : end)}`]
    })
  return { timeZone, hours: Object.fromEntries(WEEKDAYS.map((day, i) => [day, spansOf(hours[i] ?? [])])) }
}
