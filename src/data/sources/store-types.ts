export interface RemoteFile {
  /** relative, `/`-separated */
  readonly path: string
  /** absent if not known in advance */
  readonly size?: number
  /** The content from byte `start` on. */
  readonly open: (start: number, signal: AbortSignal) => AsyncIterable<Uint8Array>
}

/** Remote storage, opened with the job's credentials. A NightshiftError is permanent; any other error is retryable. */
export interface RemoteStore {
  /**
   * Lists the file, directory or pattern. Empty if nothing matches.
   * @param onLargeListing awaited before a large listing continues, for backpressure
   */
  readonly list: (signal: AbortSignal, onLargeListing?: () => Promise<void>) => Promise<readonly RemoteFile[]>
  /** Atomically writes a file below the location. */
  readonly write: (path: string, data: AsyncIterable<Uint8Array>, size: number, signal: AbortSignal) => Promise<void>
}
