import { createHash } from 'node:crypto'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { folder } from '../../../support/folder.ts'
import { FULL, TEST_SEED } from '../../../support/full.ts'
import { convertTo, copyAs, ffmpeg, useEngines } from './support.ts'
import { refusedThenLossy } from '../support.ts'

const engines = useEngines()

/** Holes in the timestamps become silence, as they do in a player. */
function decoded(dir: string, name: string) {
  const bytes = ffmpeg(dir, `-i ${name} -af aresample=async=1:min_hard_comp=0.03 -f f64le -`)
  return { samples: bytes.length / 8, hash: createHash('sha256').update(bytes).digest('hex') }
}

async function recording(name: string, options = '', { ms = 3500, rate = 48_000, channels = 1 } = {}): Promise<string> {
  const dir = await folder()
  ffmpeg(dir, `-f lavfi -i anoisesrc=d=${ms}ms:r=${rate}:a=0.3:seed=1 ${options} -ac ${channels} ${name}`)
  return dir
}

const FORMATS = [
  ...['a.m4a', 'a.opus', 'a.ogg', 'a.mp3', 'a.aiff pcm_s24be', 'a.flac'],
  ...(FULL ? ['a.aac', 'a.m4a alac', 'a.wav pcm_f32le', 'a.wav pcm_u8', 'a.aiff', 'a.caf', 'a.webm', 'a.ac3'] : [])
]
const shape = fc.record({
  ms: fc.integer({ min: 3100, max: 5000 }),
  rate: fc.constantFrom(16_000, 44_100, 48_000),
  channels: fc.constantFrom(1, 2),
  every: fc.constantFrom(0.7, 1, 1.5)
})
const shapes = await fc.sample(shape, { seed: TEST_SEED, numRuns: FORMATS.length })

it.each(FORMATS.map((format, i) => [format, shapes[i]!] as const))(
  '%s keeps every sample: %j',
  async (format, given) => {
    const [name = '', codec] = format.split(' ')
    const dir = await recording(name, codec && `-c ${codec}`, given)
    const cut = await engines.cut('audio-time', dir, { every: given.every })
    expect(cut.chunks.length).toBeGreaterThan(1)
    const { out, warnings } = await engines.join('audio', cut, copyAs())
    expect(decoded(out, name)).toEqual(decoded(dir, name))
    expect([...cut.warnings, ...warnings]).toEqual([])
    const chunk = await folder({ 'data.bin': cut.chunks[1]! })
    const seconds = Number(ffmpeg(chunk, '-show_entries format=duration -of csv=p=0 data.bin', 'ffprobe'))
    expect(Math.abs(seconds - given.every)).toBeLessThan(0.2)
  }
)

it.each([
  ['a.wav', '.m4a'],
  ['a.mp3', '.wav'],
  ...(FULL
    ? [
        ['a.opus', '.opus'],
        ['a.m4a', '.mp3'],
        ['a.ogg', '.ogg']
      ]
    : [])
])('%s keeps its length when the app writes %s', async (name, extension) => {
  const cut = await engines.cut('audio-time', await recording(name), { every: 1 })
  const { out, warnings } = await engines.join('audio', cut, convertTo(extension))
  // the padding of one file remains, not that of each piece
  expect(Math.abs(decoded(out, `a${extension}`).samples - 3.5 * 48_000)).toBeLessThan(1200)
  expect(warnings).not.toEqual([])
})

it('removes an overlap that is longer than a piece, and keeps 24 bits', async () => {
  const dir = await recording('a.flac', '', { ms: 2050, rate: 44_100 })
  const { out } = await engines.join(
    'audio',
    await engines.cut('audio-time', dir, { every: 0.1, overlap: 0.25 }),
    copyAs('.wav')
  )
  expect(decoded(out, 'a.wav')).toEqual(decoded(dir, 'a.flac'))
})

it('keeps tags and cover art, and names a track that it leaves out', async () => {
  const cover = '-f lavfi -i color=s=16x16:d=0.04 -map 0 -map 0 -map 1 -c:v png -disposition:v attached_pic'
  const dir = await recording('a.m4a', `${cover} -metadata title=Talk`)
  const cut = await refusedThenLossy(async more => await engines.cut('audio-time', dir, { every: 2, ...more }))
  expect(cut.warnings).toEqual([expect.stringContaining('track 1')])
  const { out } = await engines.join('audio', cut, copyAs())
  const listed = ffmpeg(out, '-show_entries stream=codec_name:format_tags=title -of csv=p=0 a.m4a', 'ffprobe')
  expect(String(listed).match(/\w+/g)).toEqual(['aac', 'png', 'Talk'])
})

it('skips an empty result, and gives inputs with the same stem an output each', async () => {
  const cut = await engines.cut('audio-time', await recording('a.aiff', 'a.wav'), { every: 2 })
  const { out, names, warnings } = await engines.join(
    'audio',
    cut,
    (chunk, _, i) => ({ 'p.wav': i === 3 ? Buffer.of() : chunk }),
    { gaps: true }
  )
  expect(names.map(name => decoded(out, name).samples / 48_000)).toEqual([expect.closeTo(2, 0.5), 3.5])
  expect(warnings).toHaveLength(2)
})

it('never reads a big-endian WAV with swapped bytes', async () => {
  const samples = Int16Array.from({ length: 16_000 }, (_, i) => 9000 * Math.sin(i / 9))
  const header = Buffer.from('RIFX....WAVEfmt ....................data....')
  const fields = [
    [4, 4, 36 + samples.byteLength],
    [16, 4, 16],
    [20, 2, 1],
    [22, 2, 1],
    [24, 4, 8000],
    [28, 4, 16_000],
    [32, 2, 2],
    [34, 2, 16],
    [40, 4, samples.byteLength]
  ] as const
  for (const [at, bytes, value] of fields) header.writeUIntBE(value, at, bytes)
  const dir = await folder({ 'a.wav': Buffer.concat([header, Buffer.from(samples.slice().buffer).swap16()]) })
  const cut = engines.cut('audio-time', dir, { every: 1 })
  // a version of ffmpeg that knows the format may cut it
  if (String(ffmpeg(dir, '-show_entries stream=codec_name -of csv=p=0 a.wav', 'ffprobe')).includes('s16be')) await cut
  else await expect(cut).rejects.toThrow(/big-endian WAV/)
})
