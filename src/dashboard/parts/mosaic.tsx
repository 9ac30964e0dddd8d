import { Group, Text, useComputedColorScheme } from '@mantine/core'
import { useElementSize } from '@mantine/hooks'
import { useEffect, useRef, useState } from 'react'
import { CHUNK_STEPS } from '../../model/states.ts'
import type { ChunkSteps } from '../live.ts'
import { count } from '../format.ts'

type Step = (typeof CHUNK_STEPS)[number]

const COLOURS: Readonly<Record<Step, string>> = {
  waiting: '--todo',
  running: '--lamp',
  checking: '--checking',
  done: '--good',
  failed: '--bad'
}

const MAX_HEIGHT_PX = 260

/** Every chunk of a job as a tile. A canvas draws 100,000 of them in a millisecond. */
export function Mosaic({ chunks, onOpen }: { chunks: ChunkSteps; onOpen: (chunk: number) => void }) {
  const { ref, width } = useElementSize()
  const canvas = useRef<HTMLCanvasElement>(null)
  const [at, setAt] = useState<number>()
  const { steps, version } = chunks
  const grid = gridOf(steps.length, width)
  const scheme = useComputedColorScheme()
  useEffect(() => {
    if (canvas.current !== null && grid.columns > 0) draw(canvas.current, steps, grid)
    // `steps` is mutated in place, hence `version`.
  }, [version, width, scheme, steps.length])
  const chunkAt = (event: React.MouseEvent): number | undefined => {
    const box = event.currentTarget.getBoundingClientRect()
    const column = Math.floor((event.clientX - box.left) / grid.size)
    const chunk = Math.floor((event.clientY - box.top) / grid.size) * grid.columns + column
    return column < grid.columns && chunk < steps.length ? chunk : undefined
  }
  const totals = totalsOf(steps)
  return (
    <div ref={ref}>
      <canvas
        ref={canvas}
        className="mosaic"
        style={{ height: grid.rows * grid.size }}
        role="img"
        aria-label={`Chunks: ${CHUNK_STEPS.map((step, i) => `${count(totals[i] ?? 0)} ${step}`).join(', ')}`}
        onMouseMove={event => setAt(chunkAt(event))}
        onMouseLeave={() => setAt(undefined)}
        onClick={event => {
          const chunk = chunkAt(event)
          if (chunk !== undefined) onOpen(chunk)
        }}
      />
      <Group gap="lg" mt="sm" mih={22} className="numbers">
        {CHUNK_STEPS.map(
          (step, i) =>
            (totals[i] ?? 0) > 0 && (
              <Text key={step} size="sm" c="dimmed" className="key" style={{ '--swatch': `var(${COLOURS[step]})` }}>
                {count(totals[i] ?? 0)} {step}
              </Text>
            )
        )}
        {at !== undefined && (
          <Text size="sm" ml="auto">
            Chunk {count(at)}: {CHUNK_STEPS[steps[at] ?? 0]}
          </Text>
        )}
      </Group>
    </div>
  )
}

interface Grid {
  /** tile size including the gap, in pixels */
  readonly size: number
  readonly columns: number
  readonly rows: number
}

/** The largest tiles with which all chunks fit. */
function gridOf(chunks: number, width: number): Grid {
  if (width === 0 || chunks === 0) return { size: 1, columns: 0, rows: 0 }
  for (let size = 28; ; size -= size > 4 ? 1 : 0.5) {
    const columns = Math.floor(width / size)
    const rows = Math.ceil(chunks / columns)
    if (rows * size <= MAX_HEIGHT_PX || size <= 1) return { size, columns, rows }
  }
}

function draw(canvas: HTMLCanvasElement, steps: Uint8Array, grid: Grid): void {
  const { size, rows } = grid
  const scale = window.devicePixelRatio
  const [width, height] = [canvas.clientWidth * scale, rows * size * scale]
  if (canvas.width !== width) canvas.width = width
  if (canvas.height !== height) canvas.height = height
  const context = canvas.getContext('2d')
  if (context === null) return
  const styles = getComputedStyle(document.documentElement)
  const colours = CHUNK_STEPS.map(step => styles.getPropertyValue(COLOURS[step]))
  context.setTransform(scale, 0, 0, scale, 0, 0)
  context.clearRect(0, 0, canvas.clientWidth, rows * size)
  if (size > SMALL_PX) drawTiles(context, steps, grid, colours)
  else drawPoints(context, steps, grid, colours)
}

/** Tiles up to this size have no gaps between them. */
const SMALL_PX = 3

type Context = CanvasRenderingContext2D

function drawTiles(context: Context, steps: Uint8Array, { size, columns }: Grid, colours: readonly string[]): void {
  const gap = size > 14 ? 3 : size > 6 ? 2 : 1
  // One path per colour is ten times faster than one call per tile.
  colours.forEach((colour, wanted) => {
    context.beginPath()
    for (let i = 0; i < steps.length; i++) {
      if (steps[i] !== wanted) continue
      const [x, y] = [(i % columns) * size, Math.floor(i / columns) * size]
      if (size > 10) context.roundRect(x, y, size - gap, size - gap, size / 6)
      else context.rect(x, y, size - gap, size - gap)
    }
    context.fillStyle = colour
    context.fill()
  })
}

/** Draws one pixel per chunk and scales the image up; 100,000 chunks take a millisecond. */
function drawPoints(
  context: Context,
  steps: Uint8Array,
  { size, columns, rows }: Grid,
  colours: readonly string[]
): void {
  const canvas = new OffscreenCanvas(columns, rows)
  const points = canvas.getContext('2d')
  if (points === null) return
  const image = points.createImageData(columns, rows)
  const pixels = new Uint32Array(image.data.buffer)
  const values = colours.map(pixelOf)
  for (let i = 0; i < steps.length; i++) pixels[i] = values[steps[i] ?? 0] ?? 0
  points.putImageData(image, 0, 0)
  context.imageSmoothingEnabled = false
  context.drawImage(canvas, 0, 0, columns * size, rows * size)
}

/** Converts `#rrggbb` to a 32-bit ABGR pixel. */
const pixelOf = (colour: string): number => {
  const [red = 0, green = 0, blue = 0] = (colour.match(/[0-9a-f]{2}/gi) ?? []).map(part => parseInt(part, 16))
  return ((255 << 24) | (blue << 16) | (green << 8) | red) >>> 0
}

function totalsOf(steps: Uint8Array): readonly number[] {
  const totals = CHUNK_STEPS.map(() => 0)
  for (const step of steps) totals[step] = (totals[step] ?? 0) + 1
  return totals
}
