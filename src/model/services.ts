/** One change of the store. Without a value it deletes the key. */
export interface Write {
  readonly key: string
  readonly value: string | undefined
}

/** The node's ordered key–value store. A batch is atomic, and survives power loss once it resolves. */
export interface Store {
  get: (key: string) => Promise<string | undefined>
  /** Entries with `gte <= key < lt`, ordered by key. */
  range: (bounds: {
    gte: string
    lt: string
    limit?: number
    reverse?: boolean
  }) => AsyncIterable<readonly [string, string]>
  batch: (writes: readonly Write[]) => Promise<void>
  close: () => Promise<void>
}

/** Blobs up to this size are stored in the database, larger ones as files. */
export const SMALL_BLOB_BYTES = 16 * 1024

export interface PutOptions {
  /** SHA-256 the content must have, else NS_E_BLOB_CORRUPT and nothing is stored */
  readonly expect?: string
  /** size limit; beyond it, NS_E_TOO_LARGE and nothing is stored. Default: unlimited */
  readonly maxBytes?: number
  /** Awaited before the blob is committed, so that the caller can lock it against deletion. */
  readonly lock?: (sha256: string) => Promise<void>
  /** Called when the disk is full. The write goes on if it returns true; by default it fails with NS_E_DISK. */
  readonly waitForSpace?: (() => Promise<boolean>) | undefined
  readonly signal?: AbortSignal
}

/** Content of a file, in memory or in a file of the host. */
export type FileContent = Uint8Array | HostContent

interface HostContent {
  readonly hostPath: string
  /** in a Nightshift store: tasks get hard links to it, which changes its permissions */
  readonly isStored?: true
  /** a user-supplied path, which another user could swap for a symlink (TOCTOU) */
  readonly isUserPath?: true
}

/** Content by its SHA-256 in hex. The store verifies it when it is written. */
export interface BlobStore {
  has: (sha256: string) => Promise<boolean>
  put: (data: AsyncIterable<Uint8Array> | Uint8Array, options?: PutOptions) => Promise<BlobRef>
  /** Bytes [start, end); the whole blob by default. Throws NS_E_BLOB_MISSING. */
  open: (sha256: string, range?: { start?: number; end?: number }) => AsyncIterable<Uint8Array>
  /** Whole content in memory when the blob is small, else the path of its file. Throws NS_E_BLOB_MISSING. */
  content: (sha256: string) => Promise<FileContent>
  size: (sha256: string) => Promise<number | undefined>
  delete: (sha256: string) => Promise<void>
}

/** What a step needs of a store. For a chunk of a direct job, that is its window and its buckets. */
export type ChunkStore = Pick<BlobStore, 'has' | 'size' | 'content' | 'put'>

export interface BlobRef {
  readonly sha256: string
  readonly size: number
}

export interface DurableBlobStore extends BlobStore {
  /** Resolves once every blob stored before the call survives power loss. */
  sync: () => Promise<void>
}

/** A store that can serve content before copying it. */
export interface BorrowingStore extends DurableBlobStore {
  /**
   * Registers a local file as content without reading it. It must be in the coordinator's `lent` directory, which only
   * its OS user can write.
   * @param name within that directory
   * @param file.changed its change time when it was placed there
   * @throws NS_E_BLOB_MISSING if it is unreadable or has changed
   */
  readonly lend: (name: string, file: BlobRef & { readonly path: string; readonly changed: string }) => Promise<void>
  /** Makes a file that was lent under a provisional key available by its hash too. */
  readonly alias: (key: string, sha256: string) => Promise<void>
  /**
   * Where another process can read content; undefined if it has no file that stays.
   * @throws NS_E_INPUT_UNREADABLE when a lent file has changed
   */
  readonly pathOf: (sha256: string) => Promise<string | undefined>
  /** Copies borrowed content into the store. */
  readonly copy: (sha256: string) => Promise<void>
  /** Copies, in the background, the chunks that an earlier release stored as parts of other content. */
  readonly copyParts: () => void
  /** All hashes, including borrowed content. May miss concurrent changes. */
  readonly hashes: () => AsyncIterable<string>
  /** Also deletes parts borrowed from this content, after copying those still needed. */
  readonly delete: (sha256: string, isNeeded?: (part: string) => boolean) => Promise<void>
}

/** Keeps the lines of the journal that have left the database. */
export interface JournalArchive {
  /**
   * Adds lines that begin with entry `first`. They survive power loss once it
   * resolves. Older copies of these and later lines are set aside.
   */
  readonly append: (first: number, lines: readonly string[]) => Promise<void>
  /**
   * Pieces of the journal, starting with the one that has entry `from`, or newest first and ending with it.
   * @throws NS_E_DATA_CORRUPT when no copy of a piece is intact
   */
  readonly pieces: (from: number, options?: { readonly reverse?: boolean }) => AsyncIterable<readonly string[]>
}

/** Milliseconds since the epoch. */
export interface Clock {
  now: () => number
  /** read it with `calendarOf` */
  readonly calendar?: Calendar
}

/** A node has two notions of time. `now` is steady, and serves deadlines. The date can be set, and serves people. */
export interface Calendar {
  /** What the machine's clock shows. It jumps either way when the clock is set. */
  readonly date: () => number
  /** How much time is known to have passed since the clock showed a date. Deletion by age must ask this. */
  readonly ageOf: (date: number) => number
}

/** A clock without a calendar is one that nobody sets, such as a simulation's. */
export function calendarOf(clock: Clock): Calendar {
  return clock.calendar ?? { date: () => clock.now(), ageOf: date => Math.abs(clock.now() - date) }
}

/** A parameter everywhere, so that a seed can replay a whole run. */
export interface Random {
  bytes: (length: number) => Uint8Array
  /** uniform in [0, 1) */
  fraction: () => number
}

/**
 * Signs for this node, and checks the signatures of all peers. Signing is
 * synchronous and deterministic (Ed25519).
 */
export interface Signer {
  /** peer id of this node */
  readonly self: string
  readonly sign: (bytes: Uint8Array) => Uint8Array
  /** True for the peer's signature over these bytes. Never throws. */
  readonly verify: (peer: string, bytes: Uint8Array, signature: Uint8Array) => boolean
}

/** A number as a fixed-width key part, so that keys sort as numbers do. */
export function sortable(value: number): string {
  return value.toString(16).padStart(12, '0')
}

/** Where a fetch puts a blob. */
export interface BlobSink extends Pick<BlobStore, 'has' | 'put'> {
  /** has the blob's size. A fetch may read into it, and `put` then gets views of it, which saves a copy */
  readonly target?: Uint8Array | undefined
}
