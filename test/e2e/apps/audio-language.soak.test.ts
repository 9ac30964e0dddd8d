import { execFileSync } from 'node:child_process'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { installPart } from '../../../src/data/engines/optional-dependencies.ts'
import { ImageBuilder } from '../../../src/runtime/images/recipes/image-builder.ts'
import { Sandbox } from '../../data/engines/sandboxed.ts'
import { folder } from '../../support/folder.ts'

const { signal } = new AbortController()
const SPEAKERS = { fr: 'fr_CA_f_June', it: 'it_IT_m_Carlo' }

let sandbox: Sandbox
beforeAll(async () => {
  sandbox = await Sandbox.open()
})
afterAll(async () => {
  vi.unstubAllEnvs()
  await sandbox.close()
})

/** Downloads the "languages" component, its model and speech samples (100 MB). */
it('splits audio at language changes and tags each chunk', async () => {
  const dir = await folder()
  vi.stubEnv('NIGHTSHIFT_DATA', dir)
  await installPart('languages', signal)
  await new ImageBuilder({ cacheDir: join(dir, 'cache'), signal, report: () => undefined }).placeFiles(
    Object.entries(SPEAKERS).map(([language, voice]) => ({
      from: `debian:asterisk-core-sounds-${language}-wav`,
      path: `usr/share/asterisk/sounds/${voice}/demo-congrats.wav`,
      to: `${language}.wav`
    })),
    dir
  )
  const media = (program: string, ...args: string[]): string =>
    execFileSync(program, ['-v', 'error', ...args], { encoding: 'utf8', cwd: dir }).trim()
  media(
    'ffmpeg',
    '-i',
    'fr.wav',
    '-i',
    'it.wav',
    '-filter_complex',
    '[0]apad=pad_dur=1[a];[a][1]concat=v=0:a=1',
    'all.wav'
  )
  media('ffmpeg', '-i', 'it.wav', '-metadata:s:a:0', 'language=eng', 'named.mka')

  const cut = await sandbox.partition(
    'audio-language',
    { 'all.wav': await readFile(join(dir, 'all.wav')), 'named.mka': await readFile(join(dir, 'named.mka')) },
    { every: '10s' }
  )
  const pieces = await Promise.all(
    cut.chunks.map(async (chunk, i) => {
      await writeFile(join(dir, `${i}`), chunk)
      const entries = ['-show_entries', 'format_tags=comment:format=duration', '-of', 'csv=p=0', `${i}`]
      const [seconds, language] = media('ffprobe', ...entries).split(',')
      return { language, seconds: Math.round(Number(seconds)) }
    })
  )
  expect(pieces.map(({ language }) => language)).toEqual(['fr', 'it', 'en'])
  expect(pieces[0]?.seconds).toBeCloseTo(30, -1)
  expect(pieces[1]?.seconds).toBeCloseTo(27, -1)
}, 900_000)
