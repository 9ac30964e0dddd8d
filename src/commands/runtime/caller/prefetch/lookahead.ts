import type { DirectoryListing, FileEntry } from '../../../../protocol/caller-files.ts'
import { BoundedMap } from '../../../../util/bounded-map.ts'
import type { CallerSource } from '../source.ts'
import { contentBytes } from './blocks.ts'

const MAX_ENTRIES = 20_000
/** Refreshes are rare while a long command runs, and it would have to start again for an outdated entry. */
const MAX_ENTRY_AGE_MS = 2000
const MAX_LISTINGS = 1000
/** Expired entries that are looked up together with one that is needed. */
const RENEWED_ENTRIES = 256

/**
 * Entries and listings that were fetched before a command asked for them. They stay out of the tree, which would have
 * to compare them at each refresh, and expire instead.
 */
export class Lookahead {
  readonly #source: () => CallerSource
  /** of files, by path, in the order in which they will probably be needed */
  readonly #entries = new BoundedMap<string, { readonly entry: FileEntry; readonly askedAt: number }>(MAX_ENTRIES)
  readonly #listings = new BoundedMap<string, Promise<DirectoryListing | null | undefined>>(MAX_LISTINGS)
  #expiredAt = 0

  constructor(source: () => CallerSource) {
    this.#source = source
  }

  /** Also of those that are on their way. */
  expireEntries(): void {
    this.#expiredAt = performance.now()
  }

  expireListings(): void {
    this.#listings.clear()
  }

  /** Call before a request. The result keeps the entries of its answer. */
  keeper(): (path: string, entry: FileEntry | null | undefined) => void {
    const askedAt = performance.now()
    return (path, entry) => {
      if (entry === null || entry === undefined || contentBytes(entry) === 0) this.#entries.delete(path)
      else this.#entries.set(path, { entry, askedAt })
    }
  }

  /** Looks paths up in one request. Leaves out those that are absent or refused. */
  async entries(
    paths: readonly string[],
    listed?: (path: string) => FileEntry | undefined
  ): Promise<Map<string, FileEntry>> {
    const keep = this.keeper()
    const found = new Map(paths.map(path => [path, this.#current(path) ?? listed?.(path)]))
    const stamps = paths.filter(path => found.get(path) === undefined).map(path => [path, ''] as const)
    const answer = stamps.length === 0 ? undefined : await this.#source().ask({ op: 'check', stamps, digests: [] })
    for (const [path, entry] of answer?.entries ?? []) {
      found.set(path, entry ?? undefined)
      keep(path, entry)
    }
    return new Map([...found].flatMap(([path, entry]) => (entry === undefined ? [] : [[path, entry]])))
  }

  /** The current entry of a path that was looked up ahead. */
  async takeEntry(path: string): Promise<FileEntry | undefined> {
    if (!this.#entries.has(path)) return undefined
    const entry = this.#current(path) ?? (await this.#renewFrom(path))
    this.#entries.delete(path)
    return entry
  }

  /** Undefined if it fails. A command that needs the listing then asks again, and meets the error itself. */
  async listing(path: string): Promise<DirectoryListing | null | undefined> {
    const source = this.#source()
    const request = this.#listings.get(path) ?? source.ask({ op: 'list', path }).catch(() => undefined)
    this.#listings.set(path, request)
    return await request
  }

  /** Undefined if it was not listed ahead, or that has failed. */
  async takeListing(path: string): Promise<DirectoryListing | null | undefined> {
    const request = this.#listings.get(path)
    this.#listings.delete(path)
    return await request
  }

  #current(path: string): FileEntry | undefined {
    const kept = this.#entries.get(path)
    const oldest = Math.max(this.#expiredAt, performance.now() - MAX_ENTRY_AGE_MS)
    return kept !== undefined && kept.askedAt > oldest ? kept.entry : undefined
  }

  async #renewFrom(path: string): Promise<FileEntry | undefined> {
    const paths = [...this.#entries.keys()]
    const start = paths.indexOf(path)
    return (await this.entries(paths.slice(start, start + RENEWED_ENTRIES))).get(path)
  }
}
