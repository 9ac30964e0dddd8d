import { execFileSync } from 'node:child_process'
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { Sandbox } from '../../data/engines/sandboxed.ts'
import { SOAK } from '../../support/full.ts'

/** 20 s of a tone that pauses for a second every five. */
const TALK = [
  ...['-f', 'lavfi', '-i', 'sine=frequency=440:duration=20:sample_rate=8000'],
  ...['-af', "volume='if(lt(mod(t,5),4),1,0)':eval=frame", '-c:a', 'pcm_s16le']
]

/** Three scenes of 2 s, with sound and a key frame every second. */
const FILM = [
  ...['color=red:s=160x120:d=2:r=25', 'testsrc=s=160x120:d=2:r=25', 'color=blue:s=160x120:d=2:r=25', 'sine=duration=6']
].flatMap(source => ['-f', 'lavfi', '-i', source])
const FILM_CODECS = [
  ...['-filter_complex', '[0][1][2]concat=n=3:v=1[v]', '-map', '[v]', '-map', '3:a'],
  ...['-c:v', 'libx264', '-g', '25', '-preset', 'fast', '-c:a', 'aac']
]

describe('audio and video engines', () => {
  let dir = ''
  let sandbox: Sandbox
  let talk: Buffer
  let film: Buffer

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-media-'))
    ffmpeg(...TALK, join(dir, 'talk.wav'))
    ffmpeg(...FILM, ...FILM_CODECS, join(dir, 'film.mp4'))
    talk = await readFile(join(dir, 'talk.wav'))
    film = await readFile(join(dir, 'film.mp4'))
    sandbox = await Sandbox.open()
  })
  afterAll(async () => {
    await sandbox.close()
    await rm(dir, { recursive: true, force: true })
  })

  function ffmpeg(...args: string[]): string {
    return execFileSync('ffmpeg', ['-v', 'error', '-y', ...args], { encoding: 'utf8' })
  }

  /** Hashes all audio samples, or all frames with their timestamps. */
  async function content(file: Uint8Array, stream: 'a' | 'v'): Promise<string> {
    const path = join(dir, `${Math.random()}`)
    await writeFile(path, file)
    return ffmpeg('-i', path, '-map', `0:${stream}:0`, '-f', stream === 'v' ? 'framemd5' : 'md5', '-')
  }

  it.each([
    ...(SOAK ? [['audio-time', { every: 6, overlap: 1 }, 4] as const] : []),
    ['audio-silence', { every: 4 }, 4] as const
  ])('audio round-trips through %s %j', async (engine, params, count) => {
    const cut = await sandbox.partition(engine, { 'a.wav': talk, 'b.wav': talk }, params)
    expect(cut.chunks).toHaveLength(2 * count)
    const output = await sandbox.assemble(
      'audio',
      cut.chunks.map(chunk => ({ 'x.wav': chunk })),
      {},
      cut
    )
    expect(Object.keys(output)).toEqual(['a.wav', 'b.wav'])
    expect(await content(output['b.wav']!, 'a')).toBe(await content(talk, 'a'))
  })

  it.each([...(SOAK ? [['video-time', { frames: 50 }] as const] : []), ['video-scene', {}] as const])(
    'video frames and timestamps round-trip through %s %j',
    async (engine, params) => {
      const cut = await sandbox.partition(engine, { 'film.mp4': film }, params)
      expect(cut.chunks).toHaveLength(3)
      const output = await sandbox.assemble(
        'video',
        cut.chunks.map(chunk => ({ 'x.mp4': chunk })),
        {},
        cut
      )
      expect(await content(output['film.mp4']!, 'v')).toBe(await content(film, 'v'))
      expect(await content(output['film.mp4']!, 'a')).toBe(await content(film, 'a'))
    }
  )

  it('tags chunks with their target height', async () => {
    const tag = async (chunk: Buffer): Promise<string> => {
      await writeFile(join(dir, 'data.bin'), chunk)
      const args = ['-v', 'error', '-show_entries', 'format_tags=comment', '-of', 'csv=p=0', join(dir, 'data.bin')]
      return execFileSync('ffprobe', args, { encoding: 'utf8' }).trim()
    }
    const sizes = await sandbox.partition('video-resolution', { 'film.mp4': film }, { heights: [480, 120, 60] })
    expect(sizes.chunks).toHaveLength(2)
    expect(await tag(sizes.chunks[0]!)).toBe('120')
  })

  it('gives the install command for a missing component', async () => {
    vi.stubEnv('NIGHTSHIFT_DATA', dir)
    await expect(sandbox.partition('audio-language', { 'talk.wav': talk })).rejects.toMatchObject({
      code: 'NS_E_PLATFORM',
      remedy: expect.stringContaining('nightshift engine install languages')
    })
    vi.unstubAllEnvs()
  })

  it('names an input file that is not audio', async () => {
    await expect(sandbox.partition('audio-silence', { 'notes.txt': 'no sound' })).rejects.toMatchObject({
      code: 'NS_E_ENGINE_FAILED',
      message: expect.stringContaining('notes.txt'),
      remedy: expect.any(String)
    })
  })
})
