import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { lose } from '../lose.ts'
import { type ProgramFile, ReportedFailure, warn } from '../program.ts'
import { copyCodec, formatExtension, isLossless, isQuickTime, losslessCodec, sampleType } from './codecs.ts'
import { ffmpeg, local, type Stream, trackName } from './ffmpeg.ts'
import { flagOptions } from './tags.ts'

/**
 * Arguments that read pieces as one input.
 * @param pieces each with the time at which its container starts, seconds; without, one follows the other
 */
export async function concatInput(
  pieces: readonly { readonly path: string; readonly at?: number }[],
  scratch: string
): Promise<readonly string[]> {
  const list = join(scratch, 'concat.txt')
  // rounding the positions, not the durations, keeps errors from adding up
  const micros = pieces.map(({ at = Number.NaN }) => Math.round(at * 1e6))
  const lines = pieces.map(({ path }, i) => {
    const duration = Number(micros[i + 1]) - Number(micros[i])
    return `file '${local(path).replaceAll("'", "'\\''")}'\n${Number.isNaN(duration) ? '' : `duration ${duration}us\n`}`
  })
  await writeFile(list, lines.join(''))
  return ['-itsoffset', `${micros[0] || 0}us`, '-fflags', '+genpts', '-f', 'concat', '-safe', '0', '-i', local(list)]
}

/** A track beside the main one. */
export interface Track {
  /** number of its ffmpeg input */
  readonly input: number
  readonly stream: Stream
}

/**
 * Writes an output file. A track that its format cannot hold is converted or left out, with a warning.
 * @param main ffmpeg arguments for all inputs and for output stream 0
 */
export async function mux(output: ProgramFile, main: readonly string[], tracks: readonly Track[]): Promise<void> {
  const keepsFlags = /^(mk[av]|webm)$/.test(formatExtension(output.path)) ? ['-default_mode', 'passthrough'] : []
  type Coded = Track & { readonly codec: string }
  const write = async (coded: readonly Coded[], ...more: string[]): Promise<Error | undefined> => {
    const maps = coded.flatMap((it, i) => [
      '-map',
      `${it.input}:${it.stream.index}`,
      `-c:${i + 1}`,
      it.codec,
      ...flagOptions(i + 1, it.stream)
    ])
    const args = [...main, ...maps, ...keepsFlags, '-max_muxing_queue_size', '100000', ...more, local(output.path)]
    return await ffmpeg(output, args).then(
      () => undefined,
      (error: Error) => error
    )
  }
  if ((await write(tracks.map(track => ({ ...track, codec: copyCodec(track.stream) })))) === undefined) return
  // what a format holds depends on ffmpeg's version, so each track is tried on a short output
  const kept: Coded[] = []
  for (const track of tracks) {
    let codec: string | undefined
    for (const candidate of [copyCodec(track.stream), ...conversions(track.stream, output.path)])
      if (codec === undefined && (await write([{ ...track, codec: candidate }], '-frames:0', '5')) === undefined)
        codec = candidate
    if (codec !== undefined) kept.push({ ...track, codec })
    if (codec === copyCodec(track.stream)) continue
    const outcome = codec === undefined ? 'left out' : `converted to ${codec}`
    const change = `${output.name} cannot hold ${trackName(track.stream)}, which is ${outcome}`
    // cameras add tracks of time codes and sensor data
    if (codec === undefined && track.stream.codec_type !== 'data') lose(change, 'name another format in "output"')
    else warn(`${change}; "output" can name another format`)
  }
  const failure = await write(kept)
  if (failure !== undefined)
    throw new ReportedFailure(failure.message, 'name another "output": .mkv holds any video, and .wav any audio')
}

function conversions(stream: Stream, path: string): readonly string[] {
  const isWebm = formatExtension(path) === 'webm'
  if (stream.codec_type === 'subtitle') return [isQuickTime(path) ? 'mov_text' : isWebm ? 'webvtt' : 'ass']
  if (stream.codec_type !== 'audio') return []
  if (isWebm) return ['libopus', 'libvorbis']
  return isLossless(stream.codec_name) ? [losslessCodec(path, sampleType(stream)) ?? 'alac', 'aac'] : ['aac', 'ac3']
}
