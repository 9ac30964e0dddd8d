import { join } from 'node:path'
import type { Group, Piece } from '../joining.ts'
import { lose } from '../lose.ts'
import { paramsOf, ReportedFailure, warn } from '../program.ts'
import { isQuickTime } from './codecs.ts'
import { batches, ffmpeg, inputs, local, type Media, probe, probeVideo, type Stream } from './ffmpeg.ts'
import { concatInput, mux, type Track } from './mux.ts'
import { differing, type Scan, scan } from './packets.ts'
import { mainTrackOptions, warnOfLostTags } from './tags.ts'
import { place } from './timeline.ts'
import type { VideoNotes } from './video-cut.ts'

/** Threshold of noticeable audio/video desync. */
const MAX_DRIFT_SECONDS = 0.1
/** Encoders start their audio about this much early. */
const MAX_PRIMING_SECONDS = 0.07

export async function joinVideo(group: Group): Promise<void> {
  const { sound } = paramsOf('ASSEMBLER')
  const { frameSpans } = (group.cut ?? {}) as VideoNotes
  const output = group.output()
  const source = group.source && { ...group.source, ...(await probe(group.source)) }
  const pieces = await uniformPieces(group)
  const result = await probeVideo(pieces[0] ?? group.pieces[0])
  const tracks = chooseTracks(result, source, String(sound))
  const { starts, drift } = place(pieces, frameSpans)
  if (drift > MAX_DRIFT_SECONDS && tracks.some(({ input }) => input === 1))
    lose(
      `${output.name}: the app changed the length of pieces, so tracks from the input are up to ` +
        `${drift.toFixed(1)} s out of sync`,
      'set "sound" to results to take the audio of the app'
    )
  const hidden = pieces.slice(isQuickTime(output.path) ? 1 : 0).reduce((sum, piece) => sum + piece.hidden, 0)
  if (hidden > 0)
    lose(`${output.name} shows ${hidden} frames that were trimmed without encoding`, 'let "output" end in .mp4 or .mov')
  const origin = source?.origin ?? 0
  const placed = pieces.map(({ path, fileStart, first }, i) => ({
    path,
    at: (starts[i] ?? 0) + (frameSpans === undefined ? origin : 0) + fileStart - first
  }))
  const main = [
    ...['-copyts', ...(await concatInput(placed, group.scratch))],
    ...(source === undefined ? [] : [...inputs([source]), '-map_metadata', '1', '-map_chapters', '1']),
    ...['-map', `0:${result.video.index}`, '-c:0', 'copy', '-output_ts_offset', (-origin).toFixed(6)],
    ...(source?.video === undefined ? [] : mainTrackOptions(source.video))
  ]
  await mux(output, main, tracks)
  if (source === undefined) return
  const written = await probe(output)
  warnOfLostTags(output.name, source, source.video, written)
  if (sound !== 'results' || audioLead(source) <= MAX_PRIMING_SECONDS) return
  const lost = audioLead(source) - audioLead(written)
  if (lost > MAX_PRIMING_SECONDS)
    lose(`${output.name} lacks ${lost.toFixed(2)} s of audio before the first frame`, 'set "sound" to source')
}

/** Seconds by which the audio starts before the video. */
function audioLead({ audio, video }: Media): number {
  return Math.max(0, ...audio.map(track => Number(video?.start_time) - Number(track.start_time) || 0))
}

/** Input 0 has the results, and input 1 is the source, which gives every track that the app did not replace. */
function chooseTracks(result: Media, source: Media | undefined, sound: string): readonly Track[] {
  const isAudio = (stream: Stream): boolean => stream.codec_type === 'audio'
  // the muxer makes these two tracks anew, from the timecode tag and the chapters
  const isDerived = (it: Stream): boolean => it.codec_type === 'data' && /^(tmcd|text)$/.test(it.codec_tag_string ?? '')
  const audioInput = sound === 'none' ? undefined : sound === 'source' && source?.streams.some(isAudio) ? 1 : 0
  return [result, source].flatMap((media, input) =>
    (media?.streams ?? [])
      .filter(stream => stream !== media?.video && !isDerived(stream) && (!isAudio(stream) || input === audioInput))
      .map(stream => ({ input, stream }))
  )
}

/** The concat demuxer reads all pieces with the codec and time base of the first. */
async function uniformPieces({ pieces: files, scratch }: Group): Promise<readonly (Piece & Scan)[]> {
  const pieces = (await scan(files, 'V:0')).filter(({ count }) => count > 0)
  const describe = (piece?: Piece & Scan): string =>
    `${piece?.name ?? ''} is ${piece?.header['codec_id'] ?? ''} at ${piece?.header['dimensions'] ?? ''}`
  const odd = differing(pieces, ['codec_id'])
  if (odd !== undefined)
    throw new ReportedFailure(`${describe(odd)}, but ${describe(pieces[0])}`, 'let every task write the same codec')
  const resized = differing(pieces, ['dimensions'])
  if (resized !== undefined) warn(`the video changes its size: ${describe(resized)}, but ${describe(pieces[0])}`)
  if (differing(pieces, ['tb']) === undefined) return pieces
  const isMov = pieces.every(({ path }) => isQuickTime(path))
  const target = ({ index, path }: Piece): string => join(scratch, `${index}${isMov ? path.slice(-4) : '.mkv'}`)
  const copy = ['-dn', '-c', 'copy', ...(isMov ? ['-video_track_timescale', '90000'] : [])]
  for (const batch of batches(pieces)) {
    const outputs = batch.flatMap((piece, i) => ['-map', String(i), ...copy, local(target(piece))])
    await ffmpeg({ name: 'the results' }, [...inputs(batch), ...outputs])
  }
  const copies = pieces.map(piece => ({ ...piece, path: target(piece) }))
  return await scan(copies, 'V:0')
}
