import { extname } from 'node:path'
import type { Stream } from './ffmpeg.ts'

export const isLossless = (codec = ''): boolean => /^(pcm_.*|flac|alac|wavpack|tta|ape|truehd|wmalossless)$/.test(codec)

/** Ordered by precision. */
const SAMPLE_TYPES = ['s16', 's24', 's32', 'f32', 'f64'] as const
export type SampleType = (typeof SAMPLE_TYPES)[number]

/** The narrowest PCM that holds the samples of all these tracks. Lossy codecs have no bit depth, and get 16. */
export function sampleType(...tracks: readonly Stream[]): SampleType {
  const types = tracks.map(({ codec_name: codec, sample_fmt: format = '', bits_per_raw_sample: bits }): SampleType => {
    if (!isLossless(codec) || /^(u8|s16)/.test(format)) return 's16'
    if (format.startsWith('s32')) return Number(bits) <= 24 ? 's24' : 's32'
    return format.startsWith('flt') ? 'f32' : 'f64'
  })
  return SAMPLE_TYPES.findLast(type => types.includes(type)) ?? 's16'
}

/** The PCM of discs and camcorders fits no other container, so it is converted, without loss. */
export function copyCodec(track: Stream): string {
  return /^(pcm_(bluray|dvd)|ape)$/.test(track.codec_name ?? '') ? `pcm_${sampleType(track)}le` : 'copy'
}

export const formatExtension = (path: string): string => extname(path).slice(1).toLowerCase()

/** Only these have edit lists, which hide what lies before time 0. */
export const isQuickTime = (path: string): boolean => /^(mp4|m4[abv]|mov|3gp)$/.test(formatExtension(path))

/** The lossless audio codec for an output file; undefined where its format usually holds a lossy one. */
export function losslessCodec(path: string, type: SampleType): string | undefined {
  const extension = formatExtension(path)
  if (/^(wav|w64|caf|mka|mkv|mov|avi|mxf)$/.test(extension)) return `pcm_${type}le`
  if (/^(aif[fc]?|au)$/.test(extension)) return `pcm_${type}be`
  return { flac: 'flac', oga: 'flac', wv: 'wavpack' }[extension]
}
