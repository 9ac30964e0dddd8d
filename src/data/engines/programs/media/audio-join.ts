import { createHash } from 'node:crypto'
import { copyFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Group, Piece } from '../joining.ts'
import { lose } from '../lose.ts'
import { type ProgramFile, warn } from '../program.ts'
import type { AudioNotes, AudioSpan } from './audio-cut.ts'
import { formatExtension, isLossless, isQuickTime, losslessCodec, type SampleType, sampleType } from './codecs.ts'
import { batches, ffmpeg, inputs, isCover, local, probe, probeAudio, type Stream } from './ffmpeg.ts'
import { concatInput, mux } from './mux.ts'
import { differing, type Scan, scan } from './packets.ts'
import { formatOptions, mainTrackOptions, warnOfLostTags } from './tags.ts'

type Scanned = Piece & Scan
type Source = ProgramFile & Awaited<ReturnType<typeof probeAudio>>

/** Header fields that must agree for packets to be concatenated. */
const FORMAT = ['codec_id', 'sample_rate', 'channel_layout_name', 'tb']
/** A lossy codec adds or drops up to this many samples at the ends of a piece. More is the app's intention. */
const MAX_PADDING_SAMPLES = 4608

const codecOf = (piece: Scan | undefined): string => piece?.header['codec_id'] ?? ''

export async function joinAudio(group: Group): Promise<void> {
  const { spans, overlap = 0 } = (group.cut ?? {}) as AudioNotes
  const output = group.output()
  const source = group.source && { ...group.source, ...(await probeAudio(group.source)) }
  const hash = createHash('sha256')
  const scanned = await scan(group.pieces, 'a:0', ({ size, checksum }) => hash.update(size + checksum))
  const pieces = scanned.some(({ count }) => count > 0) ? scanned.filter(({ count }) => count > 0) : scanned
  const codec = codecOf(pieces[0])
  const write = async (input: readonly string[], encoder: readonly string[]): Promise<void> =>
    await writeAudio(output, input, encoder, source)
  const canCopy = overlap === 0 && differing(pieces, FORMAT) === undefined && holds(output.path, codec)

  // Unchanged lossy packets form one stream again. Only the source still has its encoder delay and padding.
  if (source?.track.codec_name === codec && !isLossless(codec) && (await hashPackets(source)) === hash.digest('hex')) {
    const isSameKind = formatExtension(source.path) === formatExtension(output.path)
    const hasOneTrack = source.streams.every(stream => stream === source.track || isCover(stream))
    // a muxer would state the padding anew, and join the links of a chained Ogg file
    if (isSameKind && hasOneTrack) return await copyFile(source.path, output.path)
    await write(inputs([source]), canCopy ? COPY : encoderFor(output, codec, 's16', bitRateOf(pieces)))
    if (canCopy) await warnOfPadding(output, source)
    return
  }
  const isExact = codec.startsWith('pcm_') && (source === undefined || isLossless(source.track.codec_name))
  const isUncut = spans === undefined && !isLossless(codec) && differing(pieces, ['extradata']) === undefined
  if (canCopy && (isExact || isUncut)) return await write(await concatInput(backToBack(pieces), group.scratch), COPY)
  if (canCopy && pieces.length === 1) return await write(inputs(pieces), COPY)

  const tracks = await formatsOf(pieces)
  const decoded = await decode(group, pieces, tracks, source)
  const encoder = encoderFor(output, codec, sampleType(...tracks), bitRateOf(pieces))
  await write(await concatInput(decoded, group.scratch), encoder)
}

const COPY = ['-c:0', 'copy']

/** Tags, chapters and cover art come from the source. */
async function writeAudio(
  output: ProgramFile,
  input: readonly string[],
  encoder: readonly string[],
  source: Source | undefined
): Promise<void> {
  const main = ['-map', '0:a:0', ...encoder, ...(formatExtension(output.path) === 'wav' ? ['-rf64', 'auto'] : [])]
  if (source === undefined) return await mux(output, [...input, ...main], [])
  const tags = ['-map_metadata', source.format === 'ogg' ? '1:s:a:0' : '1', '-map_chapters', '1']
  const carried = [...mainTrackOptions(source.track), ...formatOptions(output, source)]
  const covers = source.streams.filter(isCover).map(stream => ({ input: 1, stream }))
  await mux(output, [...input, ...inputs([source]), ...main, ...tags, ...carried], covers)
  warnOfLostTags(output.name, source, source.track, await probe(output))
}

/** Containers differ in how much of the encoder's delay and padding they can hide. */
async function warnOfPadding(output: ProgramFile, source: Source): Promise<void> {
  const added = (await countSamples(output)) - (await countSamples(source))
  if (added !== 0)
    warn(`${output.name} decodes to ${Math.abs(added)} samples ${added > 0 ? 'more' : 'fewer'} than the input`)
}

async function countSamples(file: ProgramFile): Promise<number> {
  let count = 0
  const filter = 'aformat=channel_layouts=mono,volumedetect'
  const args = [...inputs([file]), '-map', '0:a:0', '-af', filter, '-f', 'null', '-']
  await ffmpeg(file, args, line => (count += Number(/^\[Parsed_volumedetect.* n_samples: (\d+)/.exec(line)?.[1] ?? 0)))
  return count
}

async function hashPackets(source: Source): Promise<string> {
  const hash = createHash('sha256')
  // chunks hold AAC without ADTS headers
  const filter = source.track.codec_name === 'aac' ? ['-bsf:a', 'aac_adtstoasc'] : []
  await scan([source], String(source.track.index), ({ size, checksum }) => hash.update(size + checksum), filter)
  return hash.digest('hex')
}

const NATIVE_CODECS: readonly (readonly [extension: RegExp, codec: RegExp])[] = [
  [/^(wav|w64)$/, /^(pcm_(.*le|u8|alaw|mulaw)|adpcm_(ms|ima_wav)|gsm_ms)$/],
  [/^(aif[fc]?|au)$/, /^pcm_(.*be|s8|alaw|mulaw)$/],
  [/^(m4[abv]|mp4|mov)$/, /^(aac|alac|ac3)$/],
  [/^(og[ga]|webm)$/, /^(vorbis|opus)$/],
  [/^(amr|3gp)$/, /^amr_/],
  [/^3gp$/, /^aac$/],
  [/^wma$/, /^wma/],
  [/^mk[av]$/, /./]
]

function holds(path: string, codec: string): boolean {
  const extension = formatExtension(path)
  return extension === codec || NATIVE_CODECS.some(([name, codecs]) => name.test(extension) && codecs.test(codec))
}

function backToBack(pieces: readonly Scanned[]): readonly { path: string; at: number }[] {
  let time = 0
  return pieces.map(({ path, fileStart, first, end }) => {
    const at = time + fileStart - first
    time += end - first
    return { path, at }
  })
}

function bitRateOf(pieces: readonly Scan[]): number {
  const seconds = pieces.reduce((sum, { first, end }) => sum + end - first, 0)
  return Math.round((8 * pieces.reduce((sum, { bytes }) => sum + bytes, 0)) / seconds)
}

/** @param codec of the results */
function encoderFor(output: ProgramFile, codec: string, type: SampleType, bitRate: number): readonly string[] {
  const lossless = codec === 'alac' && isQuickTime(output.path) ? codec : losslessCodec(output.path, type)
  if (lossless === 'flac' && type !== 's16' && type !== 's24')
    lose(`${output.name} holds 24 bits, fewer than the results have`, 'let "output" end in .wav')
  if (lossless !== undefined) return ['-c:0', lossless]
  warn(`${output.name} is encoded again, with some loss; an "output" that ends in .flac avoids that`)
  if (!holds(output.path, codec)) return []
  // Vorbis refuses bit rates that do not suit the sample rate
  return codec === 'vorbis'
    ? ['-c:0', 'libvorbis', '-q:0', '6']
    : ['-c:0', codec.replace('opus', 'libopus'), '-b:0', String(bitRate)]
}

/** One track for each format among the pieces. */
async function formatsOf(pieces: readonly Scanned[]): Promise<readonly Stream[]> {
  const tracks: Stream[] = []
  const distinct = new Map(pieces.map(piece => [FORMAT.map(field => piece.header[field]).join(), piece]))
  for (const piece of distinct.values()) tracks.push((await probeAudio(piece)).track)
  return tracks
}

/** Decodes each piece on its own, and trims overlap and codec padding. Returns WAV files to be concatenated. */
async function decode(
  { cut, scratch }: Group,
  pieces: readonly Scanned[],
  tracks: readonly Stream[],
  source: Source | undefined
): Promise<readonly { path: string }[]> {
  const { spans, overlap } = (cut ?? {}) as AudioNotes
  const name = cut?.name ?? 'the results'
  const rate = Math.max(...tracks.map(track => Number(track.sample_rate)))
  const channels = Math.max(...tracks.map(track => track.channels ?? 1))
  const isMixed = differing(pieces, ['sample_rate', 'channel_layout_name']) !== undefined
  if (isMixed) warn(`${name}: the pieces differ in format, and are converted to ${rate} Hz and ${channels} channels`)
  const isCutLossy = source !== undefined && !isLossless(source.track.codec_name) && !overlap
  if (isCutLossy && overlap === 0 && pieces.length > 1)
    warn(`${name}: compressed audio that is decoded in pieces may click at the cuts; "overlap" of audio-time avoids it`)
  const tolerance = MAX_PADDING_SAMPLES / Math.min(rate, Number(source?.track.sample_rate ?? rate))
  let time = 0
  const filterOf = (piece: Scanned): string => {
    const seconds = piece.end - piece.first
    const { length, before = 0, after = 0 } = spans?.[piece.index] ?? guessSpan(piece, cut?.chunks ?? 0, overlap ?? 0)
    const whole = before + length + after
    const isPadded = (isCutLossy || !isLossless(codecOf(piece))) && Math.abs(seconds - whole) <= tolerance
    const convert = `aresample=${rate}${isMixed ? `,aformat=channel_layouts=${channels}c` : ''}`
    if (before + after === 0 && !(isPadded && spans !== undefined)) return convert
    // an app that changes the tempo stretches the overlap too
    const stretch = isPadded ? 1 : seconds / whole
    const start = Math.round(before * stretch * rate)
    const end = start + Math.round((time + length * stretch) * rate) - Math.round(time * rate)
    time += length * stretch
    const isLast = piece.index + 1 === cut?.chunks
    return `${convert}${isLast ? '' : `,apad=whole_len=${end}`},atrim=start_sample=${start}:end_sample=${end}`
  }
  const decoded: { path: string }[] = []
  for (const batch of batches(pieces)) {
    const path = join(scratch, `${decoded.length}.wav`)
    const chains = batch.map((piece, i) => `[${i}:a:0]${filterOf(piece)},asetpts=N/SR/TB[p${i}];`).join('')
    const graph = `${chains}${batch.map((_, i) => `[p${i}]`).join('')}concat=n=${batch.length}:v=0:a=1`
    const wav = ['-c', `pcm_${sampleType(...tracks)}le`, '-rf64', 'auto', local(path)]
    await ffmpeg({ name }, [...inputs(batch), '-filter_complex', graph, ...wav])
    decoded.push({ path })
  }
  return decoded
}

function guessSpan({ index, first, end }: Scanned, chunks: number, overlap: number): AudioSpan {
  const [before, after] = [index === 0 ? 0 : overlap, index === chunks - 1 ? 0 : overlap]
  return { length: end - first - before - after, before, after }
}
