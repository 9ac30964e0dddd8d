import { call, CallFailure, type ProgramFile, ReportedFailure } from '../program.ts'
import { withRandomAccess } from '../../../../fs/read-at.ts'

export interface Media {
  readonly seconds: number
  /** the timestamp that players show as 0, seconds */
  readonly origin: number
  /** the demuxer's name */
  readonly format: string
  readonly streams: readonly Stream[]
  /** without tracks of unknown codecs, such as a phone's spatial audio */
  readonly audio: readonly Stream[]
  readonly video: Stream | undefined
  readonly tags: MediaTags
  /** in order of time */
  readonly chapters: readonly Chapter[]
}

export type MediaTags = Readonly<Record<string, string>>

interface Chapter {
  readonly start_time: string
  readonly tags?: MediaTags
}

/** In ffprobe's spelling. */
export interface Stream {
  readonly index: number
  readonly codec_name?: string
  readonly codec_tag_string?: string
  readonly codec_type: string
  readonly time_base: string
  readonly start_time?: string
  readonly start_pts?: number
  readonly nb_frames?: string
  readonly has_b_frames?: number
  readonly width?: number
  readonly height?: number
  readonly pix_fmt?: string
  readonly sample_fmt?: string
  readonly sample_rate?: string
  readonly channels?: number
  readonly bits_per_raw_sample?: string
  readonly disposition?: Readonly<Record<string, number>>
  readonly tags?: MediaTags
}

/** Keeps ffmpeg from parsing a path as an option, URL or pattern. */
export const local = (path: string): string => `file:${path}`

export const isCover = (stream: Stream): boolean => stream.disposition?.['attached_pic'] === 1

export function trackName({ index, codec_type: type, codec_name: codec, codec_tag_string: tag }: Stream): string {
  return `${type} track ${index} (${codec ?? tag ?? 'unknown'})`
}

/** @param onLine receives ffmpeg's log at level `info` */
export async function ffmpeg(
  file: Pick<ProgramFile, 'name'>,
  args: readonly string[],
  onLine?: (line: string) => void
): Promise<void> {
  const level = onLine === undefined ? 'error' : 'info'
  try {
    await call('ffmpeg', ['-hide_banner', '-nostdin', '-nostats', '-y', '-v', level, ...args], onLine)
  } catch (error) {
    throw explained(error, `ffmpeg failed on ${file.name}`)
  }
}

function explained(error: unknown, what: string): unknown {
  if (!(error instanceof CallFailure)) return error
  const why = error.lines.filter(line => line.trim() !== '').slice(-4)
  return new ReportedFailure(
    `${what}: ${why.join('; ').replaceAll(/file:\S*\/| @ 0x\w+/g, '')}`,
    'try the file in a player; leave it out of the input, or convert it with ffmpeg first'
  )
}

export async function probe(file: ProgramFile): Promise<Media> {
  const args = ['-v', 'error', '-show_streams', '-show_format', '-show_chapters', '-of', 'json', local(file.path)]
  try {
    const probed = JSON.parse(await call('ffprobe', args)) as {
      streams?: Stream[]
      chapters?: Chapter[]
      format?: { duration?: string; start_time?: string; format_name?: string; tags?: MediaTags }
    }
    const { streams = [], chapters = [], format } = probed
    checkByteOrder(file, streams)
    return {
      seconds: Number(format?.duration ?? 0),
      origin: Math.max(0, Number(format?.start_time ?? 0)),
      format: format?.format_name?.split(',')[0] ?? '',
      streams,
      tags: format?.tags ?? {},
      chapters: chapters.toSorted((a, b) => Number(a.start_time) - Number(b.start_time)),
      audio: streams.filter(it => it.codec_type === 'audio' && it.sample_fmt !== undefined && it.channels !== 0),
      video: streams.find(stream => stream.codec_type === 'video' && !isCover(stream))
    }
  } catch (error) {
    throw explained(error, `${file.name} cannot be read as audio or video`)
  }
}

/** Some versions of ffmpeg take a big-endian WAV for a little-endian one, and decode noise. */
function checkByteOrder({ name, path }: ProgramFile, streams: readonly Stream[]): void {
  if (!streams.some(({ codec_name: codec = '' }) => /^pcm_.*le$/.test(codec))) return
  if (withRandomAccess(path, read => read(0, 4).toString('latin1')) !== 'RIFX') return
  throw new ReportedFailure(
    `${name} is a big-endian WAV, which this ffmpeg would read as noise`,
    'convert it first, for example with "sox IN.wav -L OUT.wav"'
  )
}

export async function probeAudio(file: ProgramFile): Promise<Media & { readonly track: Stream }> {
  const media = await probe(file)
  const [track] = media.audio
  if (track === undefined) throw new ReportedFailure(`${file.name} has no audio`, 'leave it out of the input')
  return { ...media, track }
}

export async function probeVideo(file: ProgramFile): Promise<Media & { readonly video: Stream }> {
  const media = await probe(file)
  if (media.video === undefined) throw new ReportedFailure(`${file.name} has no video`, 'leave it out of the input')
  return { ...media, video: media.video }
}

/** Starting ffmpeg costs more than copying a short piece, so one process takes several. Each needs a few threads. */
const BATCH_FILES = 16

export function* batches<T>(items: readonly T[], size = BATCH_FILES): Iterable<readonly T[]> {
  for (let i = 0; i < items.length; i += size) yield items.slice(i, i + size)
}

export const inputs = (files: readonly Pick<ProgramFile, 'path'>[]): readonly string[] =>
  files.flatMap(({ path }) => ['-threads', '1', '-fflags', '+genpts', '-i', local(path)])

/** Linux limits one argument to 128 KiB. */
const MAX_LIST_CHARS = 120_000

/** Cut positions as one argument. ffmpeg refuses an empty list, so that becomes a position past every end. */
export function cutList({ name }: ProgramFile, positions: readonly (number | string)[]): string {
  const list = positions.join(',') || '2000000000'
  if (list.length <= MAX_LIST_CHARS) return list
  throw new ReportedFailure(`${name} would have ${positions.length + 1} pieces`, 'choose longer pieces')
}
