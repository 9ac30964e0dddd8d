import { createHash } from 'node:crypto'
import type { CommandChannel } from './commands.ts'

// Messages between a coordinator's content tracker and its own workers. A receiver ignores types and fields that it
// does not know. Both sides forget all downloads, copies and grants when the stream ends.

export const TRACKER_PROTOCOL = '/nightshift/tracker/1.0.0'

/** A file of a command job. */
export interface PackEntry {
  readonly key: string
  readonly size: number
}

/** A blob, or a pack: the concatenation of one or more files of a command job. */
export type ContentName =
  | { readonly sha256: string; readonly size: number }
  | { readonly jobId: string; readonly files: readonly PackEntry[] }

/** A pack has the same id in every job. */
export function contentId(name: ContentName): string {
  if ('sha256' in name) return name.sha256
  const list = name.files.map(({ key, size }) => `${key} ${size}`).join()
  return `pack-${createHash('sha256').update(list).digest('hex')}`
}

export function contentSize(name: ContentName): number {
  return 'sha256' in name ? name.size : name.files.reduce((sum, { size }) => sum + size, 0)
}

export interface PeerSource {
  readonly peer: string
  /** in dial order */
  readonly addresses: readonly string[]
  readonly sha256: string
  readonly minBytesPerSecond: number
}

export type ToTracker =
  | { readonly type: 'want'; readonly request: number; readonly name: ContentName }
  /** after `failed`, the tracker names another source */
  | { readonly type: 'done' | 'failed' | 'cancel'; readonly request: number }
  /** bytes received from all sources since the last report */
  | { readonly type: 'progress'; readonly bytes: number }
  /** without addresses if the worker cannot serve the content */
  | { readonly type: 'granted'; readonly grant: number; readonly addresses: readonly string[] }
  | { readonly type: 'evicted'; readonly id: string }

/** Lets one peer fetch one piece of content, under the hash that the coordinator expects. */
export interface UploadGrant {
  readonly type: 'grant'
  readonly grant: number
  readonly id: string
  readonly sha256: string
  readonly peer: string
}

export type FromTracker =
  /** default source: the coordinator */
  | { readonly type: 'source'; readonly request: number; readonly source?: PeerSource }
  | UploadGrant
  | { readonly type: 'revoke'; readonly grant: number }

export type ChannelToTracker = CommandChannel<ToTracker, FromTracker>
export type ChannelFromTracker = CommandChannel<FromTracker, ToTracker>
