import { type ProgramFile, warn } from '../program.ts'
import { formatExtension } from './codecs.ts'
import type { Media, Stream, MediaTags } from './ffmpeg.ts'

// Carries the flags, tags and chapters of an input to the output where ffmpeg would not, and names those that get lost.

/** These describe one encoding or container, so they are not true of the output. */
const TECHNICAL = [
  /^(encoder|encoder_options|vendor_id|handler_name|rotate|waveformatextensible_channel_mask)$/i,
  /^(major_brand|minor_version|compatible_brands|itunsmpb|tlen)$/i,
  /^(duration|bps|number_of_\w+|_statistics\w+)(-\w+)?$/i
]

const descriptive = (tags: MediaTags = {}): readonly (readonly [string, string])[] =>
  Object.entries(tags).filter(
    ([name, value]) => !TECHNICAL.some(kind => kind.test(name)) && !['', 'und'].includes(value.trim())
  )

/** Unless told, ffmpeg makes the first track of each kind the default. */
export function flagOptions(position: number, { disposition = {} }: Stream): readonly string[] {
  const flags = Object.entries(disposition).flatMap(([flag, isSet]) => (isSet === 1 ? [flag] : []))
  return [`-disposition:${position}`, flags.join('+') || '0']
}

/** Gives the track that the app wrote the flags and tags, such as title and language, of the one that was cut. */
export function mainTrackOptions(track: Stream): readonly string[] {
  return [...flagOptions(0, track), ...tagOptions('-metadata:s:0', descriptive(track.tags))]
}

/** Linux limits the length of an argument. A longer tag, such as embedded cover art, is left to the warning. */
const MAX_TAG_CHARS = 30_000

function tagOptions(option: string, tags: readonly (readonly [string, string | undefined])[]): readonly string[] {
  return tags.flatMap(([name, value]) =>
    value === undefined || value.length > MAX_TAG_CHARS ? [] : [option, `${name}=${value}`]
  )
}

/** ffmpeg reads the fields of a broadcast WAV under other names than it writes them. */
const BROADCAST_FIELDS = {
  description: 'comment',
  originator: 'encoded_by',
  origination_date: 'date',
  origination_time: 'creation_time'
}

/** What a format holds only when asked to. */
export function formatOptions({ path }: ProgramFile, { tags, chapters }: Media): readonly string[] {
  const extension = formatExtension(path)
  if (extension === 'wav' && 'time_reference' in tags) {
    const fields = Object.entries(BROADCAST_FIELDS).map(([field, tag]) => [field, tags[tag]] as const)
    return ['-write_bext', '1', ...tagOptions('-metadata', fields)]
  }
  if (extension !== 'flac') return []
  const comments = chapters.slice(0, MAX_FLAC_CHAPTERS).flatMap((chapter, i) => {
    const name = `CHAPTER${String(i).padStart(3, '0')}`
    return [[name, clockOf(Number(chapter.start_time))] as const, [`${name}NAME`, chapter.tags?.['title']] as const]
  })
  // replacing this tag later would move the last title before its chapter, where readers ignore it
  return tagOptions('-metadata', [['encoder', ''], ...comments])
}

/** Their comments are numbered with three digits. */
const MAX_FLAC_CHAPTERS = 1000

function clockOf(seconds: number): string {
  const ms = Math.max(0, Math.round(seconds * 1000))
  const hours = String(Math.floor(ms / 3_600_000)).padStart(2, '0')
  return hours + new Date(ms).toISOString().slice(13, -1)
}

/** @param track the track of the input that was cut */
export function warnOfLostTags(name: string, source: Media, track: Stream | undefined, output: Media): void {
  const namesOf = (...all: readonly (MediaTags | undefined)[]): readonly string[] =>
    all.flatMap(tags => descriptive(tags).map(([tag]) => tag.toLowerCase()))
  const kept = new Set(namesOf(output.tags, ...output.streams.map(({ tags }) => tags)))
  const lost = [...new Set(namesOf(source.tags, track?.tags))].filter(tag => !kept.has(tag))
  if (lost.length > 0) warn(`${name} lacks these tags of the input: ${lost.join(', ')}`)
  const missing = source.chapters.length - output.chapters.length
  if (missing > 0) warn(`${name} lacks ${missing} of the input's chapters or markers`)
}
