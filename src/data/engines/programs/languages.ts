import { readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseSeconds } from '../quantities.ts'
import { WHISPER_WINDOW_SECONDS, LanguageDetector, WHISPER_SAMPLE_RATE } from './language-detection.ts'
import { audioFormat, splitAudio } from './media/audio-cut.ts'
import { ffmpeg, local, probe, probeAudio } from './media/ffmpeg.ts'
import { cutsAtSilence, silences } from './media/silence.ts'
import { cutSources, paramsOf, type ProgramFile, engineMain } from './program.ts'
import { orUndefined } from '../../../util/fallible.ts'

// Cuts recordings where another language begins.

/** Below this a segment inherits the previous language, since music and noise have none. */
const MIN_CONFIDENCE = 0.5
const UNKNOWN = 'und'

async function audioLanguage(): Promise<void> {
  const every = parseSeconds(paramsOf('PARTITIONER')['every'])
  let detector: LanguageDetector | undefined
  await cutSources(async (file, chunks) => {
    const languages: string[] = []
    for (const [number, track] of (await probeAudio(file)).audio.entries()) {
      // in Ogg, the language would not be a tag of the file
      const format = audioFormat(track)
      const container = format.container.replace('ogg', 'matroska')
      const add = async (piece: ProgramFile, stream: number, language: string): Promise<void> => {
        const tags = ['-metadata', `comment=${language}`, '-metadata:s:a:0', `language=${language}`]
        const streams = ['-map', `0:a:${stream}`, '-c', format.codec, ...tags]
        await ffmpeg(piece, ['-i', local(piece.path), ...streams, '-f', container, chunks.next()])
        languages.push(language)
      }
      const declared = canonicalLanguage(track.tags?.['language'])
      if (declared !== UNKNOWN) {
        await add(file, number, declared)
        continue
      }
      detector ??= await LanguageDetector.open(new URL('.', import.meta.url))
      const parts = await detectLanguages(file, number, every, detector)
      const dir = chunks.work('pieces')
      const cuts = parts.slice(1).map(({ start }) => start)
      const cut = await splitAudio(file, track, dir, cuts)
      for (const [i, piece] of cut.entries())
        await add({ name: file.name, path: piece.path }, 0, parts[i]?.language ?? UNKNOWN)
      await rm(dir, { recursive: true })
    }
    return { languages }
  })
}

/** Canonicalizes a language tag ("eng" to "en"). Invalid tags are unknown. */
function canonicalLanguage(tag = UNKNOWN): string {
  if (!/^[a-z]{2,3}$/i.test(tag)) return UNKNOWN
  return orUndefined(() => Intl.getCanonicalLocales(tag)[0]) ?? UNKNOWN
}

interface Part {
  readonly start: number
  readonly language: string
}

/** The languages of a track, and the seconds at which each begins. */
async function detectLanguages(
  file: ProgramFile,
  track: number,
  every: number,
  detector: LanguageDetector
): Promise<readonly Part[]> {
  const quiet = await silences(file, { track })
  const starts = [0, ...cutsAtSilence(quiet, every, (await probe(file)).seconds)]
  const parts: Part[] = []
  for (const [i, start] of starts.entries()) {
    const { language, certainty } = await detector.detect(
      await samplesOf(file, track, start, Math.min(WHISPER_WINDOW_SECONDS, (starts[i + 1] ?? Infinity) - start))
    )
    const last = parts.at(-1)
    const name = certainty < MIN_CONFIDENCE ? (last?.language ?? UNKNOWN) : canonicalLanguage(language)
    // an undetected opening takes the first detected language
    if (last?.language === UNKNOWN) parts[0] = { start: 0, language: name }
    else if (last?.language !== name) parts.push({ start, language: name })
  }
  return parts
}

async function samplesOf(file: ProgramFile, track: number, start: number, seconds: number): Promise<Float32Array> {
  const path = join(tmpdir(), 'heard')
  const range = ['-ss', String(start), '-t', String(seconds), '-i', local(file.path), '-map', `0:a:${track}`]
  await ffmpeg(file, [...range, '-ac', '1', '-ar', String(WHISPER_SAMPLE_RATE), '-f', 'f32le', path])
  const bytes = Uint8Array.from(await readFile(path))
  return new Float32Array(bytes.buffer, 0, Math.floor(bytes.length / 4))
}

await engineMain({ 'audio-language': audioLanguage })
