import type { FileBlock, FileQueries, QueryOf } from '../../../protocol/caller-files.ts'

/**
 * The way to the caller's machine. Requests wait while it is unreachable, and reject with its refusal or once the job
 * has ended.
 */
export interface CallerSource {
  readonly ask: <Op extends keyof FileQueries>(query: QueryOf<Op>) => Promise<ReturnType<FileQueries[Op]>>
  /** passes the block's file in the worker's cache to `use` */
  readonly withBlock: <T>(block: FileBlock, use: (file: string) => T) => Promise<T>
  readonly isCached: (block: FileBlock) => boolean
  /** resolves when each block has arrived or failed */
  readonly prefetch: (blocks: readonly FileBlock[]) => Promise<void>
}
