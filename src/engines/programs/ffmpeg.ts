import { call, CallFailure, type ProgramFile, ReportedFailure } from './program.ts'

// Calls of ffmpeg and ffprobe, and what they say of a file.

/** What ffprobe knows of a file. */
export interface Media {
  readonly seconds: number
  readonly sound: Stream | undefined
  readonly video: Stream | undefined
}

export interface Stream {
  readonly codec_name: string
  readonly codec_type: string
  readonly height?: number
  readonly r_frame_rate?: string
  readonly avg_frame_rate?: string
  readonly nb_frames?: string
  readonly duration?: string
  readonly disposition?: { readonly attached_pic?: number }
}

/** A path that cannot be taken for an option, an address or a pattern. */
export const local = (path: string): string => `file:${path}`

/** @param onLine told what ffmpeg says on the way, which are only errors otherwise */
export async function ffmpeg(
  file: ProgramFile,
  args: readonly string[],
  onLine?: (line: string) => void
): Promise<void> {
  const level = onLine === undefined ? 'error' : 'info'
  try {
    await call('ffmpeg', ['-hide_banner', '-nostdin', '-nostats', '-y', '-v', level, ...args], onLine)
  } catch (error) {
    throw explainFfmpegError(error, file)
  }
}

export function explainFfmpegError(error: unknown, { name }: ProgramFile): unknown {
  if (!(error instanceof CallFailure)) return error
  const why = error.lines.filter(line => line.trim() !== '').slice(-2)
  return new ReportedFailure(
    `${name} cannot be read as sound or video: ${why.join('; ').replaceAll(/file:\S*\//g, '')}`,
    'try the file in a player; leave it out of the input, or convert it with ffmpeg first'
  )
}

export async function probe(file: ProgramFile): Promise<Media> {
  const args = ['-v', 'error', '-show_streams', '-show_format', '-of', 'json', local(file.path)]
  try {
    const { streams = [], format } = JSON.parse(await call('ffprobe', args)) as {
      streams?: Stream[]
      format?: { duration?: string }
    }
    return {
      seconds: Number(format?.duration ?? 0),
      sound: streams.find(stream => stream.codec_type === 'audio'),
      // the picture of an album is a stream of video too
      video: streams.find(stream => stream.codec_type === 'video' && stream.disposition?.attached_pic !== 1)
    }
  } catch (error) {
    throw explainFfmpegError(error, file)
  }
}

export async function probeSound(file: ProgramFile): Promise<Media & { readonly sound: Stream }> {
  const media = await probe(file)
  if (media.sound === undefined) throw new ReportedFailure(`${file.name} has no sound`, 'leave it out of the input')
  return { ...media, sound: media.sound }
}

export async function probeVideo(file: ProgramFile): Promise<Media & { readonly video: Stream }> {
  const media = await probe(file)
  if (media.video === undefined) throw new ReportedFailure(`${file.name} has no pictures`, 'leave it out of the input')
  return { ...media, video: media.video }
}
