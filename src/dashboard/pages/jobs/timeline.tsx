import { Button, Group } from '@mantine/core'
import { type CSSProperties, type MouseEvent, useState } from 'react'
import type { JobTimeline, MachineTimeline, TimeWindow } from '../../../coordinator/reports/profile/timeline.ts'
import type { ListedJob } from '../../data.ts'
import { MachineLink } from '../../parts/machine-grid.tsx'
import { QueryView, Empty, MutedText } from '../../parts/states.tsx'
import { count, countOf, duration, short } from '../../format.ts'
import { taskNoun, useProfile } from './profile.ts'

const COLOURS = { succeeded: '--busy', running: '--lamp', failed: '--bad', discarded: '--quiet' } as const
const MIN_WINDOW_MS = 20
const LANE_PX = 20
const MAX_TRACK_PX = 200
const DENSITY_PX = 48
/** Each moves the window by a share of its length, and scales it. */
const CONTROLS = [
  ['Earlier', -0.5, 1],
  ['Later', 0.5, 1],
  ['Zoom in', 0, 1 / 3],
  ['Zoom out', 0, 3]
] as const

/** What ran when, with a track for each machine. */
export function Timeline({ job, onOpen }: { job: ListedJob; onOpen: (chunk: number) => void }) {
  const [zoom, setZoom] = useState<TimeWindow>()
  const whole = useProfile<JobTimeline>(job, 'timeline', {}).data
  const response = useProfile<JobTimeline>(job, 'timeline', zoom ?? {})
  const move = (shift: number, scale: number): void => {
    if (whole === undefined) return
    const { from, to } = zoom ?? whole
    const length = Math.max(MIN_WINDOW_MS, Math.round((to - from) * scale))
    const centre = from + (to - from) * (0.5 + shift)
    const start = Math.round(Math.min(Math.max(centre - length / 2, whole.from), whole.to - length))
    setZoom(length > (whole.to - whole.from) * 0.95 ? undefined : { from: start, to: start + length })
  }
  if (whole?.machines.length === 0) return <Empty title="No attempts to show" />
  return (
    <QueryView of={response}>
      {({ machines, omittedMachines, ...window }) => {
        const isDense = machines.some(({ runs }) => runs.length === 0)
        const peak = Math.max(1, ...machines.map(({ concurrency }) => Math.max(...concurrency)))
        return (
          <div aria-busy={response.isPlaceholderData}>
            <Group justify="space-between" mb="md">
              {isDense ? (
                <MutedText>Attempts running at once, up to {short(peak)}. Click a track to zoom in.</MutedText>
              ) : (
                <Legend />
              )}
              <Group gap="xs">
                {CONTROLS.map(([name, shift, scale]) => (
                  <Button
                    data-repeats
                    key={name}
                    size="xs"
                    variant="default"
                    disabled={zoom === undefined && scale >= 1}
                    onClick={() => move(shift, scale)}
                  >
                    {name}
                  </Button>
                ))}
              </Group>
            </Group>
            <ul className="timeline" aria-label="Timeline by machine">
              {machines
                .toSorted((a, b) => a.worker.localeCompare(b.worker))
                .map(machine => (
                  <li key={machine.worker}>
                    <div>
                      <MachineLink peer={machine.worker} />
                      <MutedText size="xs" className="numbers">
                        {countOf(machine.attempts, 'attempt')}, {duration(machine.busyMs)} in total
                      </MutedText>
                    </div>
                    {isDense ? (
                      <Density values={machine.concurrency} peak={peak} onZoom={at => move(at - 0.5, 1 / 9)} />
                    ) : (
                      <Lanes runs={machine.runs} window={window} noun={taskNoun(job)} onOpen={onOpen} />
                    )}
                  </li>
                ))}
              <Axis {...window} origin={job.run?.createdAt ?? window.from} />
            </ul>
            <MutedText size="xs">
              Gaps are time outside the task: transfers, sandbox start-up, other jobs or idling.
            </MutedText>
            {omittedMachines > 0 && (
              <MutedText>Not shown: {countOf(omittedMachines, 'machine')} with less work.</MutedText>
            )}
          </div>
        )
      }}
    </QueryView>
  )
}

const Legend = () => (
  <Group gap="md" fz="sm">
    {Object.entries(COLOURS).map(([outcome, colour]) => (
      <span key={outcome} className="key" style={{ '--swatch': `var(${colour})` } as CSSProperties}>
        {outcome}
      </span>
    ))}
  </Group>
)

function Axis({ from, to, origin }: TimeWindow & { origin: number }) {
  const decimals = to - from < 1000 ? 3 : to - from < 40_000 ? 1 : 0
  const label = (ms: number): string => {
    const clock = new Date(ms).toISOString().slice(14, decimals === 0 ? 19 : 20 + decimals)
    return ms < 3_600_000 ? clock : `${Math.floor(ms / 3_600_000)}:${clock}`
  }
  return (
    <li aria-hidden>
      <MutedText size="xs">Time since submission</MutedText>
      <Group justify="space-between" gap={0} fz="xs" c="dimmed" className="numbers">
        {[0, 0.25, 0.5, 0.75, 1].map(share => (
          <span key={share}>{label(Math.max(0, from + (to - from) * share - origin))}</span>
        ))}
      </Group>
    </li>
  )
}

interface LanesProps {
  readonly runs: MachineTimeline['runs']
  readonly window: TimeWindow
  readonly noun: string
  readonly onOpen: (chunk: number) => void
}

/** A bar for each attempt, in the first lane that is free. */
function Lanes({ runs, window: { from, to }, noun, onOpen }: LanesProps) {
  const percent = (time: number): number => Math.min(100, Math.max(0, ((time - from) / (to - from)) * 100))
  const laneEnds: number[] = []
  const bars = runs
    .map(({ startedAt = from, endedAt = to, ...run }) => ({ ...run, startedAt, endedAt }))
    .sort((a, b) => a.startedAt - b.startedAt || a.endedAt - b.endedAt)
    .map(run => {
      // times are rounded to milliseconds
      const free = laneEnds.findIndex(end => end <= run.startedAt + 1)
      const lane = free < 0 ? laneEnds.length : free
      laneEnds[lane] = run.endedAt
      return { ...run, lane }
    })
  const lanePx = Math.min(LANE_PX, MAX_TRACK_PX / laneEnds.length)
  return (
    <svg height={lanePx * laneEnds.length} role="img" aria-label={`Up to ${laneEnds.length} at once`}>
      {bars.map(({ chunk, outcome, startedAt, endedAt, durationMs = 0, lane }, i) => (
        <rect
          key={i}
          x={`${Math.min(99.8, percent(startedAt))}%`}
          width={`${Math.max(0.2, percent(endedAt) - percent(startedAt))}%`}
          y={(lane + 0.1) * lanePx}
          height={lanePx * 0.8}
          rx={2}
          fill={`var(${outcome === 'queued' ? '--todo' : COLOURS[outcome]})`}
          onClick={() => onOpen(chunk)}
        >
          <title>{`${noun} ${count(chunk)}: ${outcome}, ${duration(durationMs)}`}</title>
        </rect>
      ))}
    </svg>
  )
}

function Density({ values, peak, onZoom }: { values: readonly number[]; peak: number; onZoom: (at: number) => void }) {
  const zoomAt = ({ clientX, currentTarget }: MouseEvent): void => {
    const { left, width } = currentTarget.getBoundingClientRect()
    onZoom((clientX - left) / width)
  }
  return (
    <svg
      height={DENSITY_PX}
      viewBox={`0 0 ${values.length} 1`}
      preserveAspectRatio="none"
      role="img"
      aria-label={`Up to ${short(Math.max(...values))} at once`}
      cursor="zoom-in"
      onClick={zoomAt}
    >
      <path d={`M0 1${values.map(value => `V${(1 - value / peak).toFixed(3)}h1`).join('')}V1z`} fill="var(--busy)" />
    </svg>
  )
}
