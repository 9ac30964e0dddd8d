import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { folder } from '../../../support/folder.ts'
import { copyAs, ffmpeg, useEngines } from './support.ts'

const engines = useEngines()

const NOISE = '-f lavfi -i anoisesrc=d=3:r=44100:seed=1'
const CHAPTERS = ['One', 'Two', 'Three']
  .map((title, i) => `[CHAPTER]\nTIMEBASE=1/1\nSTART=${i}\nEND=${i + 1}\ntitle=${title}\n`)
  .join('')

const shown = (dir: string, name: string, entries: string): string[] =>
  String(ffmpeg(dir, `-show_entries ${entries} -of compact ${name}`, 'ffprobe'))
    .trim()
    .split('\n')

async function roundTrip(kind: 'audio' | 'video', dir: string, name: string, params = {}) {
  const cut = await engines.cut(`${kind}-time`, dir, { every: 1 }, [name])
  const { out, warnings } = await engines.join(kind, cut, copyAs(), params)
  return { out, warnings: [...cut.warnings, ...warnings] }
}

it('keeps the titles and flags of the tracks of a video', async () => {
  const dir = await folder({ 's.srt': '1\n00:00:01,000 --> 00:00:02,500\nhi\n' })
  const flags = '-disposition:v default -disposition:s:0 0 -disposition:s:1 forced -default_mode passthrough'
  const tags = '-metadata:s:v title=Main -metadata:s:v language=fra'
  ffmpeg(dir, `-f lavfi -i testsrc=d=3:s=64x48 -i s.srt -map 0 -map 1 -map 1 -g 25 ${flags} ${tags} a.mkv`)
  const { out, warnings } = await roundTrip('video', dir, 'a.mkv')
  const entries = 'stream=index:stream_disposition=default,forced:stream_tags=title,language'
  expect(shown(out, 'a.mkv', entries)).toEqual(shown(dir, 'a.mkv', entries))
  expect(warnings).toEqual([])
})

it('keeps the time reference and the other fields of a broadcast WAV', async () => {
  const fields = ['time_reference=172800000', 'description=Take', 'originator=Desk', 'origination_time=10:00:00']
  const dir = await folder()
  ffmpeg(dir, `${NOISE} -write_bext 1 -metadata ${fields.join(' -metadata ')} a.wav`)
  const { out, warnings } = await roundTrip('audio', dir, 'a.wav')
  const entries = 'format_tags=time_reference,comment,encoded_by,creation_time'
  const [before, after] = [dir, out].map(place => shown(place, 'a.wav', entries)[0]?.split('|').sort())
  expect(before).toHaveLength(5)
  expect(after).toEqual(before)
  expect(warnings).toEqual([])
})

it('keeps chapters in FLAC, and names what another format cannot hold', async () => {
  const dir = await folder({ 'meta.txt': `;FFMETADATA1\nmood=calm\n${CHAPTERS}` })
  ffmpeg(dir, `${NOISE} -i meta.txt -map_metadata 1 -c flac a.mka`)
  const flac = await roundTrip('audio', dir, 'a.mka', { output: 'a.flac' })
  const again = await roundTrip('audio', flac.out, 'a.flac')
  const entries = 'chapter=start_time:chapter_tags=title'
  expect(shown(again.out, 'a.flac', entries).sort()).toEqual(shown(dir, 'a.mka', entries))
  expect([...flac.warnings, ...again.warnings]).toEqual([])
  const { warnings } = await roundTrip('audio', flac.out, 'a.flac', { output: 'a.wav' })
  expect(warnings).toEqual([expect.stringContaining('mood'), expect.stringContaining('3')])
})

const samples = (dir: string, name: string): Buffer => ffmpeg(dir, `-i ${name} -f s16le -`)

it('keeps the samples of an MP3 without a header, and warns where a container adds some', async () => {
  const dir = await folder()
  ffmpeg(dir, `${NOISE} -write_xing 0 bare.mp3 a.mp3`)
  const { out, warnings } = await roundTrip('audio', dir, 'bare.mp3')
  expect(samples(out, 'bare.mp3').equals(samples(dir, 'bare.mp3'))).toBe(true)
  expect(warnings).toEqual([])
  const other = await roundTrip('audio', dir, 'a.mp3', { output: 'a.mka' })
  const added = (samples(other.out, 'a.mka').length - samples(dir, 'a.mp3').length) / 2
  expect(other.warnings).toEqual(added === 0 ? [] : [expect.stringContaining(` ${Math.abs(added)} `)])
})

it.each(['ogg', 'opus'])('keeps the samples of two chained .%s streams', async extension => {
  const dir = await folder()
  ffmpeg(dir, `${NOISE} -t 2.3 1.${extension} -t 1.7 2.${extension}`)
  const name = `a.${extension}`
  writeFileSync(join(dir, name), Buffer.concat([1, 2].map(link => readFileSync(join(dir, `${link}.${extension}`)))))
  const { out, warnings } = await roundTrip('audio', dir, name)
  expect(samples(out, name).equals(samples(dir, name))).toBe(true)
  expect(warnings).toEqual([])
})
