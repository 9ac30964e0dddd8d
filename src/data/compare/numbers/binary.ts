// A file of an unknown format may be raw floating-point numbers, perhaps after a text header.
import { LINE_FILTERS, throughCommandOf } from '../../../model/through-commands.ts'
import { type Both, both, type FileDifference } from '../pair.ts'
import { firstDifferingByte, type Region } from '../region.ts'

const MAX_HEADER_BYTES = 64 * 1024
const SAMPLE_BYTES = 1024 * 1024
/** A smaller share may look like rounding by chance, and so may fewer words where no header shows their alignment. */
const ROUNDED = { minWords: 4, minShare: 0.8 } as const
const TYPES = [
  { bytes: 8, maxRelative: 1e-7, maxMagnitude: 1e30 },
  { bytes: 4, maxRelative: 1e-4, maxMagnitude: 1e20 }
] as const

/** Undefined unless only the low bytes of numbers differ, and dates in the header. */
export function binaryDifference(
  regions: Both<Region>
): (Pick<FileDifference, 'format' | 'noise'> & Partial<FileDifference>) | undefined {
  const headers = both(regions, headerOf)
  const after = headers[0] === '' ? '' : ` after ${headers[0].split('\n').at(-2) ?? ''}`
  const [undated, otherUndated] = both(headers, text => text.split('\n').filter(line => !LINE_FILTERS.dates.test(line)))
  const hasHeader = throughCommandOf(`binary${after}`) !== undefined && undated.join() === otherUndated.join()
  const bodies: Both<Region> = hasHeader
    ? [regions[0].slice(headers[0].length), regions[1].slice(headers[1].length)]
    : regions
  const first = firstDifferingByte(...bodies)
  if (first === undefined) return { format: `binary${after}` }
  if (bodies[0].size !== bodies[1].size) return undefined
  for (const type of TYPES)
    for (let offset = 0; offset < (hasHeader ? 1 : type.bytes); offset++) {
      const start = Math.max(offset, first - ((first - offset + type.bytes) % type.bytes))
      const samples = both(bodies, body => body.read(start, SAMPLE_BYTES))
      const values = firstRounded(samples, type, hasHeader ? 1 : ROUNDED.minWords)
      if (values === undefined) continue
      return {
        format: `binary f${type.bytes}${hasHeader ? after : offset === 0 ? '' : ` from ${offset}`}`,
        noise: [],
        place: `binary numbers of ${type.bytes} bytes differ in their low bytes, as by rounding`,
        expected: String(values[0]),
        actual: String(values[1])
      }
    }
  return undefined
}

/** The lines of text that a file starts with, if there are several. */
function headerOf(region: Region): string {
  const [text = ''] = /^[\t\n\x20-\x7e]*/.exec(region.text(0, MAX_HEADER_BYTES)) ?? []
  const lines = text.slice(0, text.lastIndexOf('\n') + 1)
  return lines.indexOf('\n') < lines.length - 1 ? lines : ''
}

/** The first pair that differs by rounding, if most differences do. */
function firstRounded(
  samples: Both<Buffer>,
  { bytes, maxRelative, maxMagnitude }: (typeof TYPES)[number],
  minWords: number
): Both<number> | undefined {
  const rounded: Both<number>[] = []
  const others: number[] = []
  for (let at = 0; at + bytes <= samples[0].length; at += bytes) {
    const [a, b] = both(samples, sample => (bytes === 8 ? sample.readDoubleLE(at) : sample.readFloatLE(at)))
    if (Object.is(a, b)) continue
    const [magnitude, difference] = [Math.abs(a), Math.abs(a - b)]
    const isPlausible = magnitude < maxMagnitude && magnitude > 1 / maxMagnitude
    if (isPlausible && difference <= maxRelative * magnitude) rounded.push([a, b])
    else others.push(difference)
  }
  // a number that has cancelled to nearly 0 keeps the errors of the larger ones
  const median = rounded.map(([a]) => Math.abs(a)).sort((a, b) => a - b)[rounded.length >> 1] ?? 0
  const unexplained = others.filter(difference => !(difference <= maxRelative * median)).length
  return rounded.length >= Math.max(minWords, ROUNDED.minShare * (rounded.length + unexplained))
    ? rounded[0]
    : undefined
}
