import type { ProgramFile } from '../program.ts'
import { ffmpeg, local } from './ffmpeg.ts'

interface Silence {
  readonly start: number
  readonly end: number
}

/**
 * @param noise silence threshold in dB
 * @param shortest minimum duration in seconds
 * @param track zero-based audio track index
 */
export async function silences(
  file: ProgramFile,
  { noise = -35, shortest = 0.5, track = 0 }: { noise?: number; shortest?: number; track?: number }
): Promise<readonly Silence[]> {
  const found: Silence[] = []
  let start: number | undefined
  const filter = `silencedetect=noise=${noise}dB:d=${shortest}`
  await ffmpeg(file, ['-i', local(file.path), '-map', `0:a:${track}`, '-af', filter, '-f', 'null', '-'], line => {
    const [, side, at] = /silence_(start|end): (-?[\d.]+)/.exec(line) ?? []
    if (side === 'start') start = Number(at)
    else if (side === 'end' && start !== undefined) found.push({ start, end: Number(at) })
  })
  return found
}

/** Cuts in the middle of the first silence after each piece has become long enough. */
export function cutsAtSilence(silences: readonly Silence[], every: number, seconds: number): readonly number[] {
  const cuts: number[] = []
  for (const { start, end } of silences) {
    const middle = (start + end) / 2
    if (start > 0 && end < seconds - 0.01 && middle - (cuts.at(-1) ?? 0) >= every) cuts.push(middle)
  }
  return cuts
}
