/** A file at a place outside of this machine. */
export interface RemoteFile {
  /** relative, `/`-separated */
  readonly path: string
  /** absent where the place does not say it before the last byte */
  readonly size?: number
  /** The content from byte `start` on. */
  readonly open: (start: number, signal: AbortSignal) => AsyncIterable<Uint8Array>
}

/**
 * A place outside of this machine, opened with the job's own keys. It throws a NightshiftError for a reason that a new
 * try would not change, and any other error for the rest.
 */
export interface RemoteStore {
  /**
   * The files there: one, those of a folder, or those that match a pattern. Empty when there is none.
   * @param whileLong is waited for before a list that takes much memory goes on
   */
  readonly list: (signal: AbortSignal, whileLong?: () => Promise<void>) => Promise<readonly RemoteFile[]>
  /** Writes a file below the folder of the place. It appears when it is whole. */
  readonly write: (path: string, data: AsyncIterable<Uint8Array>, size: number, signal: AbortSignal) => Promise<void>
}
