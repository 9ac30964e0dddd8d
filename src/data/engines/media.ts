import type { ProgramEngine } from '../../model/block.ts'
import { describe, FORMAT_SELECTION } from './parameters.ts'
import { DURATION } from './quantities.ts'
import { GAPS, LOSSY } from './losses.ts'

// Audio and video engines, implemented in programs/media.ts and programs/languages.ts.

const FFMPEG = { name: 'media', programs: ['ffmpeg', 'ffprobe'] } as const

const AUDIO_NOTE = 'Codec and bit depth are preserved; for a video, its audio is used. Needs ffmpeg.'

export const mediaEngines: readonly ProgramEngine[] = [
  {
    kind: 'partitioner',
    ...describe({
      name: 'audio-time',
      data: 'audio',
      summary: 'Pieces of a recording, each so many seconds long',
      about: `Cuts recordings into pieces of the same length. With an overlap, pieces are WAV and the
assembler "audio" trims the overlap.
${AUDIO_NOTE}`,
      params: {
        every: { ...DURATION, default: '1m', description: 'Length of a piece, such as 30s or 10m' },
        overlap: { ...DURATION, description: 'Overlap with each neighbour, such as 2s' },
        ...LOSSY
      },
      example: '--partitioner audio-time --param partitioner.every=5m --input lecture.mp3'
    }),
    program: FFMPEG
  },
  {
    kind: 'partitioner',
    ...describe({
      name: 'audio-silence',
      data: 'audio',
      summary: 'Pieces of a recording, cut at pauses',
      about: `Cuts recordings in the middle of a silence, the first one after each piece has become long
enough. So no word is cut.
${AUDIO_NOTE}`,
      params: {
        every: { ...DURATION, default: '1m', description: 'Shortest length of a piece, such as 30s or 5m' },
        silence: {
          type: 'number',
          minimum: 0.01,
          maximum: 3600,
          default: 0.5,
          description: 'Shortest silence, seconds'
        },
        noise: { type: 'number', minimum: -120, maximum: 0, default: -35, description: 'Silence threshold in dB' },
        ...LOSSY
      },
      example: '--partitioner audio-silence --param partitioner.every=2m --input interviews/'
    }),
    program: FFMPEG
  },
  {
    kind: 'partitioner',
    ...describe({
      name: 'audio-language',
      data: 'audio',
      summary: 'Pieces of a recording, cut where another language begins',
      about: `Detects the spoken language, and cuts at a silence where it changes. An audio track whose
file names its language is one piece. The language, such as "en", is the tag "comment" of a piece:
ffprobe -v error -show_entries format_tags=comment -of csv=p=0 data.bin
${AUDIO_NOTE}`,
      params: {
        every: { ...DURATION, default: '30s', description: 'Minimum segment length; shorter takes more CPU time' },
        ...LOSSY
      },
      example: '--partitioner audio-language --input interviews/'
    }),
    program: { ...FFMPEG, name: 'languages', part: 'languages' }
  },
  {
    kind: 'partitioner',
    ...describe({
      name: 'video-time',
      data: 'video',
      summary: 'Pieces of a video, each about so many seconds or frames long',
      about: `Cuts videos without encoding them again. That is possible only at key frames that start a closed
GOP, so a piece may be longer. Pieces include audio. Needs ffmpeg.`,
      params: {
        every: { ...DURATION, default: '10s', description: 'Length of a piece, such as 10s or 1m' },
        frames: { type: 'integer', minimum: 1, maximum: 1e9, description: 'Length of a piece in frames instead' },
        reencode: {
          type: 'boolean',
          default: false,
          description: 'Encode the video again where that is needed to cut at exactly this length'
        },
        ...LOSSY
      },
      example: '--partitioner video-time --param partitioner.every=30s --input film.mp4'
    }),
    program: FFMPEG
  },
  {
    kind: 'partitioner',
    ...describe({
      name: 'video-scene',
      data: 'video',
      summary: 'The scenes of a video',
      about: `Cuts videos where a new scene begins. Only if a scene does not begin with a key frame the
video is re-encoded, almost losslessly. Pieces include audio. Needs ffmpeg.`,
      params: {
        threshold: {
          type: 'number',
          minimum: 1,
          maximum: 100,
          default: 10,
          description: 'Frame difference that starts a new scene, 1 to 100'
        },
        ...LOSSY
      },
      example: '--partitioner video-scene --assembler video --input film.mp4 --out result'
    }),
    program: FFMPEG
  },
  {
    kind: 'partitioner',
    ...describe({
      name: 'video-resolution',
      data: 'video',
      summary: 'One chunk for each resolution that a video is wanted in',
      about: `Makes a chunk with the whole video for every height that is wanted and not above its own.
The height is the tag "comment" of the chunk, for the app to read:
ffprobe -v error -show_entries format_tags=comment -of csv=p=0 data.bin
Needs ffmpeg.`,
      params: {
        heights: {
          type: 'array',
          items: { type: 'integer', minimum: 16, maximum: 16_384 },
          minItems: 1,
          maxItems: 32,
          default: [1080, 720, 480],
          description: 'Target heights in pixels'
        }
      },
      example: '--partitioner video-resolution --param partitioner.heights=[720,360] --input film.mp4'
    }),
    program: FFMPEG
  },
  {
    kind: 'assembler',
    ...describe({
      name: 'audio',
      data: 'audio',
      summary: 'Pieces of sound in one recording again, in order',
      about: `Joins the recordings that the tasks wrote, in chunk order. Where the input was several files
and a partitioner for audio cut them, each becomes one file again, with its tags and chapters.
Needs ffmpeg.`,
      params: { ...FORMAT_SELECTION, ...GAPS, ...LOSSY },
      example: '--partitioner audio-silence --assembler audio --input talk.wav --out result'
    }),
    program: { ...FFMPEG, readsSource: true }
  },
  {
    kind: 'assembler',
    ...describe({
      name: 'video',
      data: 'video',
      summary: 'Pieces or scenes of a video in one again, in order',
      about: `Joins the videos that the tasks wrote, each at the time it was cut from. Audio that was cut
and encoded in pieces would crackle, so it comes whole from the input, as do subtitles, chapters,
flags and tags. Where the input was several videos, each becomes one again. Needs ffmpeg.`,
      params: {
        ...FORMAT_SELECTION,
        sound: {
          enum: ['source', 'results', 'none'],
          default: 'source',
          description: 'Where the audio comes from: source (whole), results (in pieces), or none'
        },
        ...GAPS,
        ...LOSSY
      },
      example: '--partitioner video-scene --assembler video --input film.mp4 --out result'
    }),
    program: { ...FFMPEG, readsSource: true }
  }
]
