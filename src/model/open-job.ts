// Jobs that take further chunks, and the feed of results that every partitioned job has.
import { type Static, Type } from '@sinclair/typebox'
import { closed, type FileRef, Sha256 } from './files.ts'
import { LIMITS } from './limits.ts'

/** Either `data`, or the `sha256` of content that was uploaded before. */
export const NewChunkSchema = Type.Object(
  {
    key: Type.String({
      minLength: 1,
      maxLength: LIMITS.chunkKeyChars,
      pattern: '^[^\\p{Cc}\\p{Cs}]*$',
      description: 'names the chunk; adding it again changes nothing'
    }),
    data: Type.Optional(Type.String({ pattern: '^[A-Za-z0-9+/]*={0,2}$', description: 'base64' })),
    sha256: Type.Optional(Sha256),
    check: Type.Optional(Type.Boolean({ description: "never accept its result on a worker's reputation alone" }))
  },
  closed
)
export type NewChunk = Static<typeof NewChunkSchema>

export interface AddedChunk {
  readonly key: string
  readonly chunk: number
  /** false if the job had this key already */
  readonly isNew: boolean
}

/** A change of a chunk's outcome. A `revoked` or `failed` chunk may be `accepted` later. */
export interface ResultEvent<File = FileRef> {
  readonly kind: 'accepted' | 'revoked' | 'failed'
  /** reading from this cursor gives the later events */
  readonly cursor: number
  readonly chunk: number
  /** the key that it was added with, or the path of the input file that it is */
  readonly key?: string | undefined
  /** `name@version`, and the hash that tells two builds of one version apart */
  readonly app: string
  readonly appHash: string
  /** peer ids of the workers that gave the result */
  readonly workers: readonly string[]
  /** a second run, the coordinator's own run or the app's checker has confirmed it */
  readonly checked: boolean
  readonly files: readonly File[]
  /** why it failed */
  readonly error?: string | undefined
}

export interface ResultPage {
  readonly events: readonly ResultEvent[]
  /** where to read next */
  readonly cursor: number
  /** the job has ended, and these are its last events */
  readonly isLast: boolean
}

export interface OpenJobView {
  /** it takes no more chunks */
  readonly isClosed: boolean
  /** how many more chunks would keep the workers busy */
  readonly wanted: number
  /** the events up to here are consumed */
  readonly cursor: number
  /** consumed chunks that have left the coordinator */
  readonly released: number
  readonly resultsPerHour: number
}

interface Progress {
  readonly chunks: { readonly total: number; readonly done: number }
  readonly open?: Pick<OpenJobView, 'isClosed' | 'resultsPerHour'> | undefined
}

/** "12 of 40 chunks". A job without an end has no total: "120 results so far, 35 an hour". */
export function progressText({ chunks: { total, done }, open }: Progress): string {
  const count = (value: number): string => value.toLocaleString('en')
  if (open?.isClosed !== false) return `${count(done)} of ${count(total)} ${total === 1 ? 'chunk' : 'chunks'}`
  const rate = open.resultsPerHour > 0 ? `, ${count(open.resultsPerHour)} an hour` : ''
  return `${count(done)} ${done === 1 ? 'result' : 'results'} so far${rate}`
}
