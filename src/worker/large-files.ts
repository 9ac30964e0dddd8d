import type { AssetRef } from '../model/asset.ts'
import type { Reason } from '../model/reasons.ts'
import type { BlobRef } from '../model/services.ts'
import type { InputFile, RangeReader } from '../model/task.ts'
import type { LeasedTask } from './attempts.ts'

export interface LargeFileRequest {
  readonly task: Pick<LeasedTask, 'coordinator' | 'cacheUser' | 'id'>
  /** takes the bytes that are here so far */
  readonly onBytes: (bytes: number) => void
  readonly signal: AbortSignal
}

/** Files that stay on this machine until `release`. */
export interface HeldFiles {
  readonly files: readonly InputFile[]
  /** differs after the files were repaired, so that no copy of the damaged ones is used */
  readonly generation: string
  readonly release: () => void
}

/** An asset does not fit on this machine, at least for now. */
export class NoRoom extends Error {
  readonly reason: Reason

  constructor(reason: Reason) {
    super(reason.text)
    this.reason = reason
  }
}

/** A worker's assets and image layers, which arrive in pieces. A tab has none. */
export interface LargeFiles {
  /**
   * @param doubt grows with each report of a wrong result; the files are verified once for each value
   * @throws NoRoom before anything is fetched
   */
  asset: (slot: string, asset: AssetRef, request: LargeFileRequest, doubt: number | undefined) => Promise<HeldFiles>
  layer: (
    listing: BlobRef,
    request: LargeFileRequest & { readonly size: number; readonly origin: RangeReader | undefined }
  ) => Promise<AsyncIterable<Uint8Array>>
  /** Retries as for a piece, so that a restart of the coordinator does not count against an image. */
  patiently: <T>(fetch: () => Promise<T>, signal: AbortSignal) => Promise<T>
  /** Call once an image is unpacked. Until then its layers stay, also through a restart. */
  dropLayers: (coordinator: string, listings: readonly BlobRef[]) => void
}
