import { rename } from 'node:fs/promises'
import { join } from 'node:path'
import { parseSeconds } from '../../quantities.ts'
import { withScratch } from '../joining.ts'
import { lose } from '../lose.ts'
import { call, type Chunks, filesBelow, paramsOf, type ProgramFile, ReportedFailure, warn } from '../program.ts'
import { copyCodec } from './codecs.ts'
import { cutList, ffmpeg, inputs, local, probeVideo, trackName } from './ffmpeg.ts'
import { indexedPackets } from './mp4-index.ts'
import { type PacketTiming, scan } from './packets.ts'
import {
  closedKeyFrames,
  TIME_EPSILON,
  everyInterval,
  frameTimes,
  isCopyable,
  jumpsBack,
  nearestAfter,
  type VideoSpan
} from './timeline.ts'

/** Stored with the job. Jobs cut by earlier releases have no `frameSpans`. */
export type VideoNotes = { readonly frameSpans?: readonly VideoSpan[] }

type Probed = Awaited<ReturnType<typeof probeVideo>>

interface Video extends ProgramFile, Probed {
  readonly packets: readonly PacketTiming[]
  /** added to its timestamps, gives those of the source; 0 unless it was encoded again */
  readonly offset: number
}

export async function videoTime(file: ProgramFile, chunks: Chunks): Promise<VideoNotes> {
  const { every, frames, reencode } = paramsOf('PARTITIONER')
  return await cutVideo(file, chunks, reencode === true, ({ packets }) => {
    const times = frameTimes(packets)
    if (frames === undefined) return everyInterval(times, parseSeconds(every))
    return times.filter((_, i) => i > 0 && i % Number(frames) === 0)
  })
}

export async function videoScene(file: ProgramFile, chunks: Chunks): Promise<VideoNotes> {
  return await cutVideo(file, chunks, true, sceneChanges)
}

/** One chunk with the whole video for each height, which is its comment. */
export async function videoResolution(file: ProgramFile, chunks: Chunks): Promise<{ heights: readonly number[] }> {
  const media = await probeVideo(file)
  const own = media.video.height ?? 0
  const smaller = (paramsOf('PARTITIONER')['heights'] as readonly number[]).filter(height => height <= own)
  const heights = smaller.length === 0 ? [own] : smaller
  const others = media.streams.filter(stream => stream !== media.video && !media.audio.includes(stream))
  if (others.length > 0) warn(`the chunks of ${file.name} lack its ${others.map(trackName).join(', ')}`)
  for (const height of heights) {
    const target = ['-map_metadata:g', '-1', '-metadata', `comment=${height}`, '-f', containerFor(media)]
    await ffmpeg(file, [...inputs([file]), ...copiedStreams(media), ...target, local(chunks.next())])
  }
  return { heights }
}

/**
 * @param isExact encodes again rather than moving a cut to the next key frame
 * @param choose gives the times of the frames that should start a chunk
 */
async function cutVideo(
  file: ProgramFile,
  chunks: Chunks,
  isExact: boolean,
  choose: (video: Video) => readonly number[] | Promise<readonly number[]>
): Promise<VideoNotes> {
  return await withScratch(async dir => {
    let video = await openVideo(file)
    // these formats do not store the order of B-frames, and ffmpeg guesses it wrongly
    const isUntimed = /^(avi|h264|hevc)$/.test(video.format) && (video.video.has_b_frames ?? 0) > 0
    if (isUntimed || !isCopyable(video.packets))
      video = await encode(video, join(dir, 'timed'), [], 'it lacks timestamps or has several edits')
    const wanted = await choose(video)
    let cuts = nearestAfter(closedKeyFrames(video.packets), wanted)
    if (isExact && !wanted.every((time, i) => Math.abs((cuts[i]?.pts ?? Infinity) - time) <= TIME_EPSILON)) {
      const { offset } = video
      video = await encode(video, join(dir, 'keyed'), wanted, 'not every cut falls on a key frame')
      const shifted = wanted.map(time => time + offset - video.offset - TIME_EPSILON)
      cuts = nearestAfter(closedKeyFrames(video.packets), shifted)
    } else if (2 * (cuts.length + 1) <= wanted.length)
      warn(
        `${file.name} has few key frames that start a closed GOP, and gives ${cuts.length + 1} of ` +
          `${wanted.length + 1} pieces; reencode=true cuts anywhere`
      )
    return { frameSpans: await split(video, new Set(cuts), chunks) }
  }, chunks.work('encoded'))
}

async function openVideo(file: ProgramFile): Promise<Video> {
  const media = await probeVideo(file)
  const indexed = media.format === 'mov' ? indexedPackets(file.path, media.video) : undefined
  const packets = [...(indexed ?? [])]
  if (indexed === undefined) await scan([file], String(media.video.index), packet => packets.push(packet))
  if (packets.every(({ isHidden }) => isHidden))
    throw new ReportedFailure(`${file.name} has no frames`, 'leave it out of the input')
  if (media.format.startsWith('mpeg') && jumpsBack(packets))
    throw new ReportedFailure(
      `the timestamps of ${file.name} jump back, as where recordings were appended to each other`,
      'renumber them first: ffmpeg -i FILE -map 0 -c copy FILE.mkv'
    )
  return { ...file, ...media, packets, offset: 0 }
}

const IN_MP4 = /^(h264|hevc|av1|mpeg4|aac|mp3|ac3|eac3|alac)$/
const NOT_IN_MOV = /^(vp9|av1|opus|flac|vorbis)$/

function containerFor({ video, audio, format }: Probed): string {
  const codecs = [video, ...audio].map(stream => stream.codec_name ?? '')
  if (codecs.every(codec => IN_MP4.test(codec))) return 'mp4'
  // Matroska would lose rotation and edit lists, and has no raw RGB
  if (format === 'mov') return codecs.some(codec => NOT_IN_MOV.test(codec)) ? 'mp4' : 'mov'
  return format === 'avi' && video.codec_name === 'rawvideo' ? 'avi' : 'matroska'
}

function copiedStreams({ video, audio }: Probed): readonly string[] {
  return [video, ...audio].flatMap((stream, i) => ['-map', `0:${stream.index}`, `-c:${i}`, copyCodec(stream)])
}

/** Cuts by packet number, which no rounding can move to another key frame. */
async function split(video: Video, cuts: ReadonlySet<PacketTiming>, chunks: Chunks): Promise<readonly VideoSpan[]> {
  const { name, packets, offset } = video
  // what an edit list hides at the end goes into one more piece, which is dropped
  const length = packets.findLastIndex(({ isHidden }) => !isHidden) + 1
  const ends = [...packets.flatMap((packet, i) => (cuts.has(packet) ? [i] : [])), length]
  const spans = ends.map((end, i): VideoSpan => {
    const times = frameTimes(packets.slice(ends[i - 1] ?? 0, end))
    return [times[0] ?? 0, times.at(-1) ?? 0]
  })
  const shown = packets.filter(({ pts }, i) => i < length && pts > (spans.at(-1)?.[1] ?? 0)).length
  if (shown > 0)
    lose(
      `${name}: ${shown} frames that were trimmed from its end stay, as earlier frames refer to them`,
      'set "reencode" to true'
    )
  // Matroska has no negative times, and ffmpeg 4 would shift only the frames after the first such packet
  const audioStarts = containerFor(video) === 'matroska' ? video.audio.map(it => Number(it.start_time ?? Infinity)) : []
  const zero = Math.min(spans[0]?.[0] ?? 0, ...audioStarts)
  // streams are interleaved by decoding time, but audio belongs in the chunk that shows its pictures
  const delay = [...cuts].reduce((max, { pts, dts }) => Math.max(max, pts - dts), 0)
  await withScratch(async dir => {
    await ffmpeg(video, [
      ...['-copyts', ...inputs([video]), ...copiedStreams(video), '-map_chapters', '-1'],
      ...['-output_ts_offset', (-zero).toFixed(6), '-avoid_negative_ts', 'disabled'],
      ...['-audio_preload', String(Math.round(delay * 1e6)), '-f', 'segment', '-segment_format', containerFor(video)],
      ...['-segment_frames', cutList(video, ends), '-break_non_keyframes', '1', '-reset_timestamps', '1'],
      join(dir, '%09d')
    ])
    const pieces = filesBelow(dir).slice(0, spans.length)
    if (pieces.length < spans.length)
      throw new Error(`ffmpeg made ${pieces.length} of ${spans.length} pieces of ${name}`)
    for (const { path } of pieces) await rename(path, chunks.next())
  }, chunks.work('pieces'))
  return spans.map(([first, last]) => [first + offset, last + offset])
}

/** Encodes with a key frame at each of these times. Frames keep their times and their bit depth. */
async function encode(source: Video, path: string, keys: readonly number[], why: string): Promise<Video> {
  const { pix_fmt: pixels = '', width = 0, height = 0, time_base: timeBase } = source.video
  const isH264 = /^yuvj?4(20|22|44)p(10le)?$/.test(pixels) && width % 2 === 0 && height % 2 === 0
  if (isH264) warn(`${source.name} is encoded again, with a small loss, because ${why}`)
  const video = { ...source.video, codec_name: isH264 ? 'h264' : 'ffv1' }
  const times = keys.map(time => (time - TIME_EPSILON / 2).toFixed(4))
  const hasFpsMode = (await call('ffmpeg', ['-hide_banner', '-h', 'long'])).includes('-fps_mode')
  await ffmpeg(source, [
    ...['-copyts', '-i', local(source.path), ...copiedStreams(source), '-max_muxing_queue_size', '100000'],
    ...(isH264 ? ['-c:0', 'libx264', '-crf', '16', '-preset', 'fast', '-bf', '0'] : ['-c:0', 'ffv1']),
    ...(isH264 && keys.length > 0
      ? ['-forced-idr', '1', '-force_key_frames', cutList(source, times)]
      : ['-g', isH264 ? '25' : '1']),
    ...[hasFpsMode ? '-fps_mode' : '-vsync', 'passthrough', '-enc_time_base:0', timeBase],
    ...['-f', isH264 ? containerFor({ ...source, video }) : 'matroska', local(path)]
  ])
  const encoded = await openVideo({ name: source.name, path })
  const first = frameTimes(source.packets)[0] || 0
  return { ...encoded, offset: source.offset + first - (frameTimes(encoded.packets)[0] ?? 0) }
}

/** Times of the frames that start a scene, found on a small copy. */
async function sceneChanges(video: Video): Promise<readonly number[]> {
  const found: number[] = []
  const threshold = Number(paramsOf('PARTITIONER')['threshold'])
  // the time that scdet prints has only six digits
  const filter = `scale=320:-2,scdet=threshold=${threshold},settb=AVTB,metadata=print:key=lavfi.scd.time`
  const args = ['-copyts', '-fflags', '+genpts', '-i', local(video.path), '-map', `0:${video.video.index}`]
  await ffmpeg(video, [...args, '-vf', filter, '-f', 'null', '-'], line => {
    const [, frame, micros] = /\] frame:(\d+) +pts:(-?\d+)/.exec(line) ?? []
    if (Number(frame) > 0) found.push(Number(micros) / 1e6)
  })
  return found
}
