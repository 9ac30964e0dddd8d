import { type EntryStamp, withoutMark } from '../../../protocol/caller-files.ts'
import type { Standing } from './sharing-rules.ts'

export const MAX_OLD_VERSIONS = { count: 1024, eachBytes: 32 * 1024 * 1024, allBytes: 64 * 1024 * 1024 } as const

interface OldVersion {
  readonly standing: Standing
  readonly content: Buffer
}

/**
 * The content of the files that a job has changed most recently. A command on another machine sees a directory as it
 * was at its start, but fetches a file only when it reads it. Without the old content it would have to start again.
 */
export class OldVersions {
  /** oldest first */
  readonly #versions = new Map<string, OldVersion>()
  #bytes = 0

  get(path: string, stamp: EntryStamp): OldVersion | undefined {
    return this.#versions.get(keyOf(path, stamp))
  }

  /** Call only for a version that `get` lacks. */
  add(stamp: EntryStamp, version: OldVersion): void {
    this.#versions.set(keyOf(version.standing.path, stamp), version)
    this.#bytes += version.content.length
    for (const [key, { content }] of this.#versions) {
      if (this.#bytes <= MAX_OLD_VERSIONS.allBytes && this.#versions.size <= MAX_OLD_VERSIONS.count) break
      this.#versions.delete(key)
      this.#bytes -= content.length
    }
  }

  clear(): void {
    this.#versions.clear()
    this.#bytes = 0
  }
}

function keyOf(path: string, stamp: EntryStamp): string {
  return `${withoutMark(stamp)} ${path}`
}
