import { Button, Group, Text } from '@mantine/core'
import { useState } from 'react'
import { WEEKDAYS } from '../../../model/owner-rules.ts'
import { PageHead, Panel } from '../../parts/shell.tsx'
import { QueryView, MutedText } from '../../parts/states.tsx'
import { useUnsavedQuestion } from '../../parts/unsaved.ts'
import { saveOwnerSettings, type Schedule, useOwnerSettings } from './settings.ts'
import { scheduleOfWeek, stateOfHour, type Week, weekByHours, weekOf, withHour } from './week.ts'
import { quoted } from '../../../model/shell-word.ts'

const HOURS = Array.from({ length: 24 }, (_, hour) => hour)
/** Where the grid has a column for each day. */
const NARROW = '(max-width: 760px)'

const PATTERNS: Readonly<Record<string, Week>> = {
  Always: weekByHours(() => true),
  'At night': weekByHours((_, hour) => hour >= 22 || hour < 6),
  'Nights and weekends': weekByHours((day, hour) => day >= 5 || hour >= 19 || hour < 7)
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
          'Nights only': `nightshift config set schedule ${quoted('every night from 22 to 6')}`,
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
  const [hours, setHours] = useState(first)
  /** the value painted while dragging */
  const [brush, setBrush] = useState<boolean>()
  const paint = (day: number, hour: number, isOn: boolean): void =>
    setHours(before => withHour(before, day, hour, isOn))
  const move = (event: React.KeyboardEvent, day: number, hour: number): void => {
    const steps = ARROWS[event.key] ?? []
    const [down, right] = matchMedia(NARROW).matches ? steps.toReversed() : steps
    if (down === undefined || right === undefined) return
    event.preventDefault()
    const next = `hour-${(day + down + 7) % 7}-${(hour + right + 24) % 24}`
    document.getElementById(next)?.focus()
  }
  const isChanged = hours.some((isOn, minute) => isOn !== first[minute])
  const isEmpty = !hours.includes(true)
  useUnsavedQuestion(isChanged)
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
            const state = stateOfHour(hours, i, hour)
            const isOn = state === true
            return (
              <button
                key={`${day} ${hour}`}
                id={`hour-${i}-${hour}`}
                type="button"
                tabIndex={i === 0 && hour === 0 ? 0 : -1}
                aria-pressed={state}
                aria-label={`${day} ${hour} to ${hour + 1}`}
                onPointerDown={event => {
                  // A finger may be about to scroll.
                  if (event.pointerType === 'touch') return
                  event.currentTarget.releasePointerCapture(event.pointerId)
                  setBrush(!isOn)
                  paint(i, hour, !isOn)
                }}
                onPointerUp={event => {
                  if (event.pointerType === 'touch') paint(i, hour, !isOn)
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
          disabled={!isChanged || isEmpty}
          onClick={() => void saveOwnerSettings({ schedule: scheduleOfWeek(hours, timeZone) }, 'Schedule saved')}
        >
          Save schedule
        </Button>
        <MutedText>
          {Number((hours.filter(Boolean).length / 60).toFixed(2))} of 168 hours a week, in{' '}
          {timeZone === 'local' ? 'the time zone of this machine' : timeZone}
        </MutedText>
      </Group>
      {isEmpty && <MutedText>Select at least one hour. To stop lending, pause the worker.</MutedText>}
      {WEEKDAYS.some((_, day) => HOURS.some(hour => stateOfHour(hours, day, hour) === 'mixed')) && (
        <MutedText>A half-filled hour has minutes of its own. They stay unless you select that hour.</MutedText>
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
