import { useElementSize } from '@mantine/hooks'
import { useEffect, useRef } from 'react'
import uPlot from 'uplot'
import 'uplot/dist/uPlot.min.css'
import { short } from '../format.ts'

interface RateChartProps {
  readonly label: string
  /** times are Unix seconds */
  readonly data: readonly [times: readonly number[], values: readonly number[]]
  /** the top of the scale, unless a value exceeds it */
  readonly max?: number
}

const HEIGHT_PX = 130
/** Minimum span of the time axis. */
const MIN_SPAN_SECONDS = 120

export function RateChart({ label, data, max }: RateChartProps) {
  const { ref, width } = useElementSize()
  const box = useRef<HTMLDivElement>(null)
  const plot = useRef<uPlot>(null)
  useEffect(() => {
    if (width === 0 || box.current === null) return
    const colour = (name: string) => () => getComputedStyle(document.documentElement).getPropertyValue(name)
    const axis = {
      stroke: colour('--quiet'),
      font: '11px "Inter Variable", sans-serif',
      grid: { stroke: colour('--line'), width: 1 },
      ticks: { show: false }
    }
    const made = new uPlot(
      {
        width,
        height: HEIGHT_PX,
        legend: { show: false },
        cursor: { show: false },
        padding: [8, 0, 0, 0],
        scales: {
          x: { range: (_, first, last) => [Math.min(first, last - MIN_SPAN_SECONDS), last] },
          y: { range: (_, __, dataMax) => [0, Math.max(1, dataMax, max ?? dataMax * 1.15)] }
        },
        series: [{}, { stroke: colour('--busy'), fill: colour('--busy-ground'), width: 2, points: { show: false } }],
        axes: [
          {
            ...axis,
            grid: { show: false },
            incrs: [60, 120, 300, 600],
            values: (_, times) => times.map(clock),
            size: 24
          },
          { ...axis, values: (_, values) => values.map(short), size: 38 }
        ]
      },
      data as unknown as uPlot.AlignedData,
      box.current
    )
    plot.current = made
    return () => made.destroy()
  }, [width, max])
  useEffect(() => plot.current?.setData(data as unknown as uPlot.AlignedData), [data])
  return (
    <div ref={ref} role="img" aria-label={`${label}: now ${short(data[1].at(-1) ?? 0)}`} style={{ height: HEIGHT_PX }}>
      <div ref={box} />
    </div>
  )
}

const clock = (seconds: number): string =>
  new Date(seconds * 1000).toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' })
