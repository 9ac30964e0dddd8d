import type { PacketTiming, Scan } from './packets.ts'

// Decides where a video is cut, and where its pieces go when they come back. Times are in seconds.

/** The times of a chunk's first and last frame in its source. */
export type VideoSpan = readonly [first: number, last: number]

/** Matroska rounds timestamps to milliseconds. */
export const TIME_EPSILON = 0.0006

export const frameTimes = (packets: readonly PacketTiming[]): readonly number[] =>
  packets
    .filter(({ isHidden }) => !isHidden)
    .map(({ pts }) => pts)
    .sort((a, b) => a - b)

/** False where copying would change the video: timestamps are missing, or an edit list skips a part. */
export function isCopyable(packets: readonly PacketTiming[]): boolean {
  const times = frameTimes(packets)
  const [first = 0, last = 0] = [times[0], times.at(-1)]
  return !packets.some(({ pts, isHidden }) => Number.isNaN(pts) || (isHidden && pts > first && pts < last))
}

/** After a jump back, ffmpeg repeats the latest timestamp until the stream has caught up. */
export const jumpsBack = (packets: readonly PacketTiming[]): boolean =>
  packets.some(({ dts }, i) => dts === packets[i - 5]?.dts)

/**
 * The key frames that start a closed GOP. After any other come frames that are shown before it: they refer to the
 * previous chunk, and an app could not decode them.
 */
export function closedKeyFrames(packets: readonly PacketTiming[]): readonly PacketTiming[] {
  const found: PacketTiming[] = []
  let earliest = Infinity
  for (const packet of packets.toReversed()) {
    if (packet.isKey && !packet.isHidden && packet.pts < earliest) found.push(packet)
    earliest = Math.min(earliest, packet.pts)
  }
  return found.reverse()
}

/** The first candidate at or after each wanted time. Both lists ascend. */
export function nearestAfter(candidates: readonly PacketTiming[], wanted: readonly number[]): readonly PacketTiming[] {
  let next = 0
  return candidates.filter(({ pts }) => {
    const before = next
    while ((wanted[next] ?? Infinity) <= pts + TIME_EPSILON) next++
    return next > before
  })
}

/** The first frame of each interval but the first. */
export function everyInterval(times: readonly number[], seconds: number): readonly number[] {
  const interval = (time = times[0] ?? 0): number => Math.floor((time - (times[0] ?? 0) + TIME_EPSILON) / seconds)
  return times.filter((time, i) => interval(time) > interval(times[i - 1]))
}

type Timed = Pick<Scan, 'first' | 'last' | 'end' | 'count'> & { readonly index: number }

/**
 * When the first frame of each piece is shown. A piece that kept its length returns to its time in the source; one
 * whose length the app changed moves all later ones.
 * @returns also how far the pictures move from the source at most
 */
export function place(
  pieces: readonly Timed[],
  spans: readonly VideoSpan[] | undefined
): { readonly starts: readonly number[]; readonly drift: number } {
  let [shift, drift, earliest, next] = [0, 0, -Infinity, 0]
  const starts = pieces.map(({ index, first, last, end, count }) => {
    const frame = Math.max(end - last, (last - first) / Math.max(1, count - 1))
    const length = end > last ? end - first : last - first + frame
    const span = spans?.[index]
    const start = Math.max(earliest, span === undefined ? next : span[0] + shift)
    earliest = start + last - first + Math.min(frame, 0.001)
    next = start + length
    if (span === undefined) return start
    const slot = (spans?.[index + 1]?.[0] ?? span[1] + frame) - span[0]
    // converting the frame rate adds or drops a frame
    const isKept = length >= span[1] - span[0] - frame && last - first <= slot + frame
    if (!isKept) shift += length - slot
    drift = Math.max(drift, Math.abs(start - span[0]), Math.abs(shift))
    return start
  })
  return { starts, drift }
}
