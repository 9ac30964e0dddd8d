import { writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { extname, join } from 'node:path'
import { parseSeconds } from '../quantities.ts'
import { cutsAtSilence, segment, silences, soundContainer } from './cutting.ts'
import { ffmpeg, local, type Media, probe, probeSound, probeVideo, type Stream } from './ffmpeg.ts'
import {
  call,
  type Chunks,
  chunkResultFiles,
  type CutFile,
  cutSources,
  joinedName,
  onlyFile,
  outputPath,
  paramsOf,
  type ProgramFile,
  resultsByFile,
  engineMain,
  selection,
  variable
} from './program.ts'

// Cuts and joins sound and video with ffmpeg, without encoding it again where that can be avoided.

const IN_MP4 = /^(h264|hevc|av1|mpeg4|aac|mp3|ac3|eac3|alac)$/

function videoContainer({ sound, video }: Media): string {
  const codecs = [video, sound].flatMap(stream => (stream === undefined ? [] : [stream.codec_name]))
  return codecs.every(codec => IN_MP4.test(codec)) ? 'mp4' : 'matroska'
}

const SOUND = ['-map', '0:a:0', '-c', 'copy']

async function audioTime(): Promise<void> {
  const params = paramsOf('PARTITIONER')
  const every = parseSeconds(params['every'])
  const overlap = parseSeconds(params['overlap'] ?? 0)
  await cutSources(async (file, chunks) => {
    const { sound, seconds } = await probeSound(file)
    if (overlap === 0) await segment(file, chunks, soundContainer(sound), every, SOUND)
    else
      // only sound that is not compressed can be cut at any sample
      for (let start = 0; start === 0 || start < seconds; start += every) {
        const from = Math.max(0, start - overlap)
        const range = ['-ss', String(from), '-t', String(start + every + overlap - from)]
        await ffmpeg(file, [...range, '-i', local(file.path), '-map', '0:a:0', '-f', 'wav', chunks.next()])
      }
    return { overlap }
  })
}

async function audioSilence(): Promise<void> {
  const { every, noise, silence } = paramsOf('PARTITIONER') as { every: unknown; noise: number; silence: number }
  await cutSources(async (file, chunks) => {
    const { sound, seconds } = await probeSound(file)
    const cuts = cutsAtSilence(await silences(file, { noise, shortest: silence }), parseSeconds(every), seconds)
    await segment(file, chunks, soundContainer(sound), cuts, SOUND)
    return { cuts }
  })
}

async function videoTime(): Promise<void> {
  const { every, frames } = paramsOf('PARTITIONER')
  await cutSources(async (file, chunks) => {
    const media = await probeVideo(file)
    const length = frames === undefined ? parseSeconds(every) : Number(frames) / rateOf(media.video)
    await segment(file, chunks, videoContainer(media), length, STREAMS)
    return {}
  })
}

/** Pictures and, if there is any, sound, as they are; each piece begins at 0. */
const STREAMS = ['-map', '0:v:0', '-map', '0:a:0?', '-c', 'copy', '-reset_timestamps', '1']

/** Pictures a second. */
function rateOf({ r_frame_rate: rate = '25/1' }: Stream): number {
  const [count = 25, seconds = 1] = rate.split('/').map(Number)
  return count > 0 && seconds > 0 ? count / seconds : 25
}

async function videoScene(): Promise<void> {
  const { threshold } = paramsOf('PARTITIONER')
  await cutSources(async (file, chunks) => {
    const media = await probeVideo(file)
    const scenes = await sceneChanges(file, Number(threshold))
    const keys = new Set(scenes.length === 0 ? [] : await keyFrames(file))
    const isClean = scenes.every(at => keys.has(at.toFixed(3)))
    const encode = ['-c:v', 'libx264', '-crf', '16', '-preset', 'fast', '-force_key_frames', scenes.join(',')]
    const streams = isClean ? STREAMS : [...STREAMS, ...encode]
    await segment(file, chunks, isClean ? videoContainer(media) : 'matroska', scenes, streams)
    return { scenes }
  })
}

/** Seconds at which a new scene begins, found on a small copy. */
async function sceneChanges(file: ProgramFile, threshold: number): Promise<readonly number[]> {
  const found: number[] = []
  const filter = `scale=320:-2,scdet=threshold=${threshold}`
  await ffmpeg(file, ['-i', local(file.path), '-map', '0:v:0', '-vf', filter, '-f', 'null', '-'], line => {
    const at = /lavfi\.scd\.time: ([\d.]+)/.exec(line)?.[1]
    if (at !== undefined && Number(at) > 0) found.push(Number(at))
  })
  return found
}

async function keyFrames(file: ProgramFile): Promise<readonly string[]> {
  const times = await ask(file, ['-skip_frame', 'nokey', '-show_entries', 'frame=pts_time'])
  return times.split('\n').map(line => Number.parseFloat(line).toFixed(3))
}

/** What ffprobe says of the pictures of a file. */
async function ask({ path }: ProgramFile, entries: readonly string[]): Promise<string> {
  const options = ['-v', 'error', '-select_streams', 'v:0', '-of', 'csv=p=0']
  return await call('ffprobe', [...options, ...entries, local(path)])
}

async function videoResolution(): Promise<void> {
  const { heights } = paramsOf('PARTITIONER') as { heights: readonly number[] }
  await cutSources(async (file, chunks) => {
    const media = await probeVideo(file)
    const height = media.video.height ?? 0
    const smaller = heights.filter(wanted => wanted <= height)
    const wanted = smaller.length === 0 ? [height] : smaller
    for (const size of wanted) await labelled(file, media, size, chunks)
    return { heights: wanted }
  })
}

/** The whole video, with the height that is wanted as its comment. */
async function labelled(file: ProgramFile, media: Media, height: number, chunks: Chunks): Promise<void> {
  const streams = ['-map', '0:v:0', '-map', '0:a:0?', '-c', 'copy', '-map_metadata', '-1']
  const target = ['-metadata', `comment=${height}`, '-f', videoContainer(media), chunks.next()]
  await ffmpeg(file, ['-i', local(file.path), ...streams, ...target])
}

const MEDIA = /\.(wav|flac|mp3|m4a|aac|ogg|opus|oga|wma|aif|aiff|mka|mp4|m4v|mov|mkv|webm|avi|ts|mpg|mpeg)$/i

/** Joins the results of each input file. */
async function joinEach(
  make: (pieces: readonly ProgramFile[], cut: CutFile | undefined, output: string) => Promise<void>
): Promise<void> {
  const params = paramsOf('ASSEMBLER')
  const groups = resultsByFile(chunkResultFiles(selection(params)))
  for (const { cut, results } of groups) {
    const pieces = results.map(chunk => onlyFile(chunk, MEDIA, 'file of sound or video'))
    const [first] = pieces
    if (first === undefined) continue
    await make(pieces, cut, outputPath(joinedName(params['output'], cut ?? {}, first.path, groups.length === 1)))
  }
}

async function audio(): Promise<void> {
  await joinEach(async (pieces, cut, output) => {
    const overlap = Number(cut?.['overlap'] ?? 0)
    const parts = overlap === 0 ? pieces : await withoutOverlap(pieces, overlap)
    const list = await playlist(parts)
    const codec = extname(parts[0]?.path ?? '').toLowerCase() === extname(output).toLowerCase() ? ['-c', 'copy'] : []
    await ffmpeg({ name: 'the results', path: list }, [...fromList(list), '-map', '0:a:0', ...codec, local(output)])
  })
}

const fromList = (list: string): readonly string[] => ['-f', 'concat', '-safe', '0', '-i', list]

/** What pieces share with their neighbours is cut off, to the sample. */
async function withoutOverlap(pieces: readonly ProgramFile[], overlap: number): Promise<readonly ProgramFile[]> {
  const trimmed: ProgramFile[] = []
  for (const [i, piece] of pieces.entries()) {
    const { seconds } = await probeSound(piece)
    const start = i === 0 ? 0 : overlap
    const end = i === pieces.length - 1 ? seconds : seconds - overlap
    const path = join(tmpdir(), `trimmed-${i}.wav`)
    await ffmpeg(piece, ['-i', local(piece.path), '-af', `atrim=start=${start}:end=${end}`, path])
    trimmed.push({ ...piece, path })
  }
  return trimmed
}

async function playlist(pieces: readonly { path: string; seconds?: number }[]): Promise<string> {
  const list = join(tmpdir(), 'list.txt')
  const lines = pieces.flatMap(({ path, seconds }) => [
    `file 'file:${path.replaceAll("'", "'\\''")}'`,
    ...(seconds === undefined ? [] : [`duration ${seconds.toFixed(6)}`])
  ])
  await writeFile(list, `${lines.join('\n')}\n`)
  return list
}

async function video(): Promise<void> {
  const { sound } = paramsOf('ASSEMBLER')
  await joinEach(async (pieces, cut, output) => {
    const source = cut === undefined ? undefined : { name: cut.name, path: join(variable('SOURCE_DIR'), cut.name) }
    const hasSound = sound === 'source' && source !== undefined && (await probe(source)).sound !== undefined
    const timed: { path: string; seconds: number }[] = []
    for (const [i, piece] of pieces.entries()) {
      const { path } = hasSound || sound === 'none' ? await withoutSound(piece, i) : piece
      // a piece counts the delay of its pictures in: joined by its own length, it would leave a gap
      timed.push({ path, seconds: await lengthOfPictures({ ...piece, path }) })
    }
    const list = await playlist(timed)
    const streams = hasSound
      ? ['-i', local(source.path), '-map', '0:v:0', '-map', '1:a:0']
      : sound === 'none'
        ? ['-map', '0:v:0']
        : ['-map', '0:v:0', '-map', '0:a:0?']
    await ffmpeg({ name: 'the results', path: list }, [...fromList(list), ...streams, '-c', 'copy', local(output)])
  })
}

/** Sound begins a little before the pictures, by which the joint would be late. */
async function withoutSound(piece: ProgramFile, index: number): Promise<ProgramFile> {
  if ((await probe(piece)).sound === undefined) return piece
  const path = join(tmpdir(), `pictures-${index}${extname(piece.path)}`)
  await ffmpeg(piece, ['-i', local(piece.path), '-map', '0:v:0', '-c', 'copy', local(path)])
  return { ...piece, path }
}

async function lengthOfPictures(piece: ProgramFile): Promise<number> {
  const { video, seconds } = await probeVideo(piece)
  const isSteady = video.r_frame_rate === video.avg_frame_rate
  const frames = Number(video.nb_frames ?? (isSteady ? await countFrames(piece) : 0))
  return isSteady && frames > 0 ? frames / rateOf(video) : Number(video.duration ?? seconds)
}

async function countFrames(piece: ProgramFile): Promise<number> {
  return Number.parseInt(await ask(piece, ['-count_packets', '-show_entries', 'stream=nb_read_packets']), 10)
}

await engineMain({
  'audio-time': audioTime,
  'audio-silence': audioSilence,
  'video-time': videoTime,
  'video-scene': videoScene,
  'video-resolution': videoResolution,
  audio,
  video
})
