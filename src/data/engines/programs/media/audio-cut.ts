import { mkdir, readFile, rename } from 'node:fs/promises'
import { join } from 'node:path'
import { parseSeconds } from '../../quantities.ts'
import { withScratch } from '../joining.ts'
import { lose } from '../lose.ts'
import { type Chunks, paramsOf, type ProgramFile } from '../program.ts'
import { copyCodec, sampleType } from './codecs.ts'
import { batches, cutList, ffmpeg, inputs, local, probeAudio, type Stream, trackName } from './ffmpeg.ts'
import { cutsAtSilence, silences } from './silence.ts'

/** Seconds of a chunk: its own, and those that it shares with its neighbours. */
export interface AudioSpan {
  readonly length: number
  readonly before?: number
  readonly after?: number
}

/** Stored with the job. Jobs cut by earlier releases have no `spans`. */
export type AudioNotes = {
  readonly spans?: readonly AudioSpan[]
  /** only from `audio-time` */
  readonly overlap?: number
}

export async function audioTime(file: ProgramFile, chunks: Chunks): Promise<AudioNotes> {
  const params = paramsOf('PARTITIONER')
  const [every, overlap] = [parseSeconds(params['every']), parseSeconds(params['overlap'] ?? 0)]
  const { track } = await firstTrack(file)
  const spans = await (overlap === 0 ? cut(file, track, chunks, every) : cutPcm(file, track, chunks, every, overlap))
  return { spans, overlap }
}

export async function audioSilence(file: ProgramFile, chunks: Chunks): Promise<AudioNotes> {
  const { every, noise, silence } = paramsOf('PARTITIONER') as { every: unknown; noise: number; silence: number }
  const { track, seconds } = await firstTrack(file)
  // a browser's recording states no duration
  const at = cutsAtSilence(await silences(file, { noise, shortest: silence }), parseSeconds(every), seconds || Infinity)
  return { spans: await cut(file, track, chunks, at) }
}

async function firstTrack(file: ProgramFile): ReturnType<typeof probeAudio> {
  const media = await probeAudio(file)
  const others = media.streams.filter(stream => stream.codec_type === 'audio' && stream !== media.track)
  if (others.length > 0)
    lose(
      `${file.name}: only one audio track is cut, not ${others.map(trackName).join(', ')}`,
      'save each track as a file of its own'
    )
  return media
}

const CONTAINERS: readonly (readonly [codec: RegExp, container: string])[] = [
  [/^(pcm_(.*be|s8)|adpcm_ima_qt)$/, 'aiff'],
  [/^(pcm_|adpcm_|gsm_ms|ape)/, 'wav'],
  [/^(aac|alac)$/, 'mp4'],
  [/^(opus|vorbis)$/, 'ogg'],
  [/^flac$/, 'flac'],
  [/^mp3$/, 'mp3'],
  [/^amr_/, 'amr']
]

/** How a chunk holds a track without loss. */
export function audioFormat(track: Stream): { readonly container: string; readonly codec: string } {
  const container = CONTAINERS.find(([codec]) => codec.test(track.codec_name ?? ''))?.[1] ?? 'matroska'
  // a copied piece of FLAC would state the length and checksum of the whole file
  return { container, codec: container === 'flac' && sampleType(track) !== 's32' ? 'flac' : copyCodec(track) }
}

/** Only MP3 files have it. Their start time is the encoder delay, which stays in the first chunk. */
const MP3_TIME_BASE = '1/14112000'

async function cut(
  file: ProgramFile,
  track: Stream,
  chunks: Chunks,
  at: readonly number[] | number
): Promise<readonly AudioSpan[]> {
  return await withScratch(async dir => {
    const pieces = await splitAudio(file, track, dir, at)
    if (audioFormat(track).codec === 'flac')
      for (const batch of batches(pieces)) {
        const outputs = batch.flatMap((_, i) => ['-map', `${i}:a`, '-f', 'flac', local(chunks.next())])
        await ffmpeg(file, [...inputs(batch), ...outputs])
      }
    else for (const { path } of pieces) await rename(path, chunks.next())
    const delay = track.time_base === MP3_TIME_BASE ? Number(track.start_time ?? 0) : 0
    return pieces.map(({ length }, i) => (i === 0 && delay > 0 ? { length, before: delay } : { length }))
  }, chunks.work('pieces'))
}

/** A last piece of a packet or two may hold only the encoder's padding, and decode to nothing. */
const MIN_TAIL_SECONDS = 0.1

/**
 * Cuts one track between packets, into files that each start at time 0.
 * @param at seconds of the cuts, or one length for all pieces
 */
export async function splitAudio(
  file: ProgramFile,
  track: Stream,
  dir: string,
  at: readonly number[] | number
): Promise<readonly (AudioSpan & { readonly path: string })[]> {
  await mkdir(dir, { recursive: true })
  const list = join(dir, 'list.csv')
  const times = typeof at === 'number' ? [] : at.map(it => it.toFixed(3))
  await ffmpeg(file, [
    ...['-i', local(file.path), '-map', `0:${track.index}`, '-c', copyCodec(track), '-map_chapters', '-1'],
    ...(typeof at === 'number' ? ['-segment_time', String(at)] : ['-segment_times', cutList(file, times)]),
    ...['-f', 'segment', '-segment_format', audioFormat(track).container, '-segment_list', list],
    // ffmpeg would state an encoder delay for each piece, and decoders would skip that much of it
    ...(track.codec_name === 'mp3' ? ['-segment_format_options', 'write_xing=0'] : []),
    ...['-reset_timestamps', '1', '-avoid_negative_ts', 'disabled', join(dir, '%09d')]
  ])
  const rows = (await readFile(list, 'utf8'))
    .trim()
    .split('\n')
    .map(line => line.split(','))
  const pieces = rows.map(([name = '', start, end], i) => ({
    path: join(dir, name),
    length: Number(rows[i + 1]?.[1] ?? end) - Number(start)
  }))
  if (typeof at !== 'number' || pieces.length < 2 || (pieces.at(-1)?.length ?? 0) >= Math.min(MIN_TAIL_SECONDS, at / 2))
    return pieces
  const withoutLastCut = pieces.slice(2).map((_, i) => (i + 1) * at)
  return await splitAudio(file, track, dir, withoutLastCut)
}

/** Cuts at exact samples. Seeking in compressed audio is not exact, so the track is decoded once first. */
async function cutPcm(
  file: ProgramFile,
  track: Stream,
  chunks: Chunks,
  every: number,
  overlap: number
): Promise<readonly AudioSpan[]> {
  return await withScratch(async dir => {
    const decoded = { name: file.name, path: join(dir, 'decoded') }
    const wav = ['-c', `pcm_${sampleType(track)}le`, '-f', 'wav', '-rf64', 'auto']
    await ffmpeg(file, ['-i', local(file.path), '-map', `0:${track.index}`, ...wav, local(decoded.path)])
    const { seconds, track: pcm } = await probeAudio(decoded)
    const rate = Number(pcm.sample_rate)
    const samples = (time: number): number => Math.max(1, Math.round(time * rate))
    const [total, step, shared] = [samples(seconds), samples(every), samples(overlap)]
    const spans = Array.from({ length: Math.ceil(total / step) }, (_, i) => {
      const [start, end] = [i * step, Math.min(total, (i + 1) * step)]
      const [before, after] = [Math.min(shared, start) / rate, Math.min(shared, total - end) / rate]
      return { start: start / rate, length: (end - start) / rate, before, after }
    })
    for (const batch of batches(spans))
      await ffmpeg(file, [
        ...batch.flatMap(({ start, length, before, after }) => [
          ...['-ss', (start - before).toFixed(6), '-t', (before + length + after).toFixed(6), ...inputs([decoded])]
        ]),
        ...batch.flatMap((_, i) => ['-map', `${i}:a`, ...wav, local(chunks.next())])
      ])
    return spans
  }, chunks.work('pieces'))
}
