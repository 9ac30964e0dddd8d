import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { probeVideo } from '../../../../src/data/engines/programs/media/ffmpeg.ts'
import { indexedPackets } from '../../../../src/data/engines/programs/media/mp4-index.ts'
import { type PacketTiming, scan } from '../../../../src/data/engines/programs/media/packets.ts'
import { folder } from '../../../support/folder.ts'
import { FULL, TEST_SEED } from '../../../support/full.ts'
import { convertTo, copyAs, ffmpeg, useEngines } from './support.ts'
import { refusedThenLossy } from '../support.ts'

const engines = useEngines()

/** What a player shows and plays: decoded frames with their times, and the tracks. */
function played(dir: string, name: string) {
  const rows = String(
    ffmpeg(dir, `-i ${name} -map 0:V -map 0:a? -vsync passthrough -enc_time_base 1/90000 -f framecrc -`)
  )
    .split('\n')
    .filter(line => /^\d/.test(line))
    .map(line => line.split(/, */))
  const of = (stream: string) => rows.filter(row => row[0] === stream)
  const entries = 'stream=codec_name,pix_fmt:stream_side_data=rotation'
  return {
    times: of('0').map(row => Number(row[2]) / 90_000),
    frames: of('0').map(row => row[5]),
    audioStart: Number(of('1')[0]?.[2] ?? 0) / 90_000,
    audio: [...of('1'), ...of('2')].map(row => row[5]).join(),
    tracks: String(ffmpeg(dir, `-show_entries ${entries} -of csv=p=0 ${name}`, 'ffprobe')).match(/[\w-]+/g)
  }
}

function expectSameTimes(after: ReturnType<typeof played>, before: ReturnType<typeof played>): void {
  expect(after.times.length).toBe(before.times.length)
  const errors = after.times.map((time, i) => Math.abs(time - after.audioStart - before.times[i]! + before.audioStart))
  expect(Math.max(...errors)).toBeLessThan(0.0025)
}

const VFR = "-vf select='lt(t,1)+not(mod(n,7))' -vsync vfr -g 5"
/** Encoder options, then those of a second run that copies `first.mp4`. */
const FILMS: Record<string, readonly [string, string?]> = {
  'vfr.mp4': [VFR],
  'trimmed.mp4': ['', '-ss 0.3 -i first.mp4'],
  'tracks.mkv': ['-map 0 -map 1 -map 1', '-i first.mp4 -i s.srt -map 0 -map 1'],
  'phone.mov': [
    '-c:v libx265 -pix_fmt yuv420p10le -tag:v hvc1 -x265-params open-gop=0',
    '-i first.mp4 -metadata:s:v rotate=90'
  ],
  'camcorder.mts': ['-c:a ac3 -ar 48000'],
  'late.mp4': ['', '-itsoffset 0.5 -i first.mp4 -i first.mp4 -map 0:v -map 1:a'],
  'prores.mov': ['-c:v prores -pix_fmt yuv422p10le -c:a pcm_s24be -timecode 01:00:00:00'],
  'microscope.avi': ['-c:v rawvideo -pix_fmt bgr24 -an'],
  'mjpeg.avi': ['-c:v mjpeg -pix_fmt yuvj420p -c:a pcm_s16le'],
  'grey16.mkv': ['-c:v ffv1 -pix_fmt gray16le -c:a flac'],
  'browser.webm': [`${VFR} -c:v libvpx`],
  'vfr.mkv': [VFR]
}

async function film(name: string, [options, copy] = FILMS[name]!, { rate = '25', gop = 25 } = {}): Promise<string> {
  const dir = await folder({ 's.srt': '1\n00:00:01,000 --> 00:00:02,500\nhi\n' })
  const sources = `-f lavfi -i testsrc=d=4:s=64x48:r=${rate} -f lavfi -i sine=d=4:r=16000`
  ffmpeg(
    dir,
    `${sources} -c:v libx264 -pix_fmt yuv420p -g ${gop} ${options} ${copy === undefined ? name : 'first.mp4'}`
  )
  if (copy !== undefined) ffmpeg(dir, `${copy} -c copy ${name}`)
  return dir
}

const shape = fc.record({
  rate: fc.constantFrom('24', '25', '30000/1001', '50'),
  gop: fc.integer({ min: 10, max: 30 }),
  every: fc.constantFrom(1, 1.3, 1.5)
})
const shapes = await fc.sample(shape, { seed: TEST_SEED })
const cases = Object.keys(FILMS).map((name, i) => [name, shapes[i]!] as const)

it.each(FULL ? cases : cases.slice(0, 5))('%s keeps frames, times and tracks: %j', async (name, given) => {
  const dir = await film(name, undefined, given)
  const cut = await engines.cut('video-time', dir, { every: given.every }, [name])
  expect(cut.chunks.length).toBeGreaterThan(1)
  const { out, warnings } = await engines.join('video', cut, copyAs())
  const [before, after] = [played(dir, name), played(out, name)]
  expect([...cut.warnings, ...warnings]).toEqual([])
  expectSameTimes(after, before)
  expect(after).toMatchObject({ frames: before.frames, audio: before.audio, tracks: before.tracks })
})

const TRANSCODE = convertTo('.mp4', '-vf negate -vsync passthrough')

it.each(['vfr.mp4', ...(FULL ? ['trimmed.mp4'] : [])])('%s keeps its times when the app encodes it', async name => {
  const dir = await film(name)
  const { out } = await engines.join('video', await engines.cut('video-time', dir, { every: 1 }, [name]), TRANSCODE)
  expectSameTimes(played(out, name), played(dir, name))
})

it.each(['.mp4', '.mkv'])("stays in sync when the app writes %s with ffmpeg's defaults", async extension => {
  const dir = await film('a.mp4', [''])
  const cut = await engines.cut('video-time', dir, { every: 1 }, ['a.mp4'])
  const { out } = await engines.join('video', cut, convertTo(extension), { output: 'a.mp4' })
  expectSameTimes(played(out, 'a.mp4'), played(dir, 'a.mp4'))
})

it('refuses a transport stream whose timestamps jump back', async () => {
  const once = readFileSync(join(await film('camcorder.mts'), 'camcorder.mts'))
  const cutting = engines.cut('video-time', await folder({ 'a.mts': Buffer.concat([once, once]) }), {})
  await expect(cutting).rejects.toMatchObject({ remedy: expect.stringContaining('-c copy') })
})

it('converts subtitles that the output cannot hold, and takes all audio tracks from the results', async () => {
  const cut = await engines.cut('video-time', await film('tracks.mkv'), { every: 2 }, ['tracks.mkv'])
  const { out, warnings } = await engines.join('video', cut, copyAs('.mp4'), { sound: 'results' })
  expect(played(out, 'tracks.mp4').tracks).toEqual(['h264', 'yuv420p', 'aac', 'aac', 'mov_text'])
  expect(warnings).toEqual([expect.stringContaining('subrip')])
})

it('loses no frame of an open GOP', async () => {
  const dir = await film('a.mp4', ['-g 24 -x264-params open-gop=1:b-adapt=0:scenecut=0'])
  const whole = await engines.cut('video-time', dir, { every: 1 }, ['a.mp4'])
  expect(whole.warnings).toEqual([expect.stringContaining('reencode')])
  const cut = await engines.cut('video-time', dir, { every: 1.5, reencode: true }, ['a.mp4'])
  expect(cut.chunks).toHaveLength(3)
  expectSameTimes(played((await engines.join('video', cut, TRANSCODE)).out, 'a.mp4'), played(dir, 'a.mp4'))
})

it('cuts a scene at a time that milliseconds cannot express, without encoding', async () => {
  const dir = await film('a.mp4', ["-an -bf 0 -vf negate=enable='gte(n,50)'"], { rate: '30' })
  const { chunks, warnings } = await engines.cut('video-scene', dir, {}, ['a.mp4'])
  expect(played(await folder({ a: chunks[0]! }), 'a').frames).toEqual(played(dir, 'a.mp4').frames.slice(0, 50))
  expect(warnings).toEqual([])
})

it('leaves out what an edit list trims from the end', async () => {
  const dir = await film('a.mp4', ['-an -bf 0'])
  const bytes = readFileSync(join(dir, 'a.mp4'))
  bytes.writeUInt32BE(2400, bytes.lastIndexOf('elst') + 12)
  writeFileSync(join(dir, 'a.mp4'), bytes)
  const { out } = await engines.join('video', await engines.cut('video-time', dir, { every: 1 }, ['a.mp4']), copyAs())
  expect(played(out, 'a.mp4').frames).toHaveLength(60)
})

it('joins pieces that the app sped up without gaps, and warns of the sound', async () => {
  const cut = await engines.cut('video-time', await film('a.mp4', ['']), { every: 2 }, ['a.mp4'])
  const faster = convertTo('.mp4', '-an -vf setpts=PTS/2 -r 50')
  const { out, warnings } = await refusedThenLossy(async more => await engines.join('video', cut, faster, { ...more }))
  expect(played(out, 'a.mp4').times.at(-1)).toBeCloseTo(1.98, 1)
  expect(warnings).toHaveLength(1)
})

it('cuts a video whose packets have no timestamps', async () => {
  const cut = await engines.cut('video-time', await film('a.avi', ['-an']), { every: 1 }, ['a.avi'])
  expect(cut.chunks).toHaveLength(4)
  const { times } = played((await engines.join('video', cut, copyAs('.mp4'))).out, 'a.mp4')
  expect(times.map(time => Math.round(time * 25)).join()).toBe([...Array(100).keys()].join())
})

it.each<[string, readonly [string, string?], boolean]>([
  ['a variable rate', [`${VFR} -map 1 -map 0 -movflags faststart`], true],
  ['a late start', FILMS['late.mp4']!, true],
  ['no edit list', ['-bf 0 -use_editlist 0'], true],
  ['a trimmed start', FILMS['trimmed.mp4']!, false],
  ['negative delays', ['-movflags negative_cts_offsets'], false],
  ['fragments', ['-frag_duration 3000000'], false]
])('reads an MP4 index with %s as ffmpeg does, or not at all', async (_, options, isRead) => {
  const file = { name: 'a.mp4', path: join(await film('a.mp4', options), 'a.mp4') }
  const packets: PacketTiming[] = []
  if (isRead) await scan([file], 'V:0', ({ pts, dts, isKey, isHidden }) => packets.push({ pts, dts, isKey, isHidden }))
  expect(indexedPackets(file.path, (await probeVideo(file)).video)).toEqual(isRead ? packets : undefined)
})

it('refuses results that lack the audio before the first frame', async () => {
  const cut = await engines.cut('video-time', await film('late.mp4'), { every: 2 }, ['late.mp4'])
  expect((await engines.join('video', cut, copyAs(), { sound: 'results' })).warnings).toEqual([])
  const { warnings } = await refusedThenLossy(
    async more => await engines.join('video', cut, TRANSCODE, { sound: 'results', ...more }),
    'sound'
  )
  expect(warnings).toHaveLength(1)
})
