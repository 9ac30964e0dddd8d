// Describes files that are outside any store, such as a user's checkpoint, by the hashes of their pieces.
import { hash } from 'node:crypto'
import type { BigIntStats } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { openChecked } from '../../fs/read-file.ts'
import { HOST_TAG } from '../../fs/scratch-directory.ts'
import { type ListedFile, PIECE_BYTES } from '../../model/asset.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { InputFile } from '../../model/task.ts'
import { tryParseJson } from '../../util/json.ts'
import { hashPieces } from './piece-hashes.ts'

export interface HashedFile extends ListedFile {
  readonly hostPath: string
  /** set if it is only a part of that file */
  readonly start?: number
  /** of the file when it was hashed; absent for one in Nightshift's cache, which never changes */
  readonly stamp?: string
}

interface DescribeOptions {
  /** remembers the hashes of large files there, for as long as they do not change */
  readonly cacheDir?: string | undefined
  readonly signal: AbortSignal
  readonly onBytes?: (count: number) => void
  /** called before a file of several pieces is hashed */
  readonly onLargeFile?: ((file: Pick<HashedFile, 'hostPath' | 'stamp'>) => void) | undefined
}

/** A write within the same tick of the file system's clock would go unnoticed. */
const SETTLED_MS = 2000

export function changeStampOf({ dev, ino, size, mtimeNs, ctimeNs }: BigIntStats): string {
  return [dev, ino, size, mtimeNs, ctimeNs].join()
}

/** @throws NS_E_INPUT_UNREADABLE if one changes meanwhile */
export async function describeLocalFiles(
  files: readonly { readonly path: string; readonly hostPath: string }[],
  options: DescribeOptions
): Promise<HashedFile[]> {
  return await Array.fromAsync(files, async ({ path, hostPath }) => ({ path, ...(await describe(hostPath, options)) }))
}

async function describe(hostPath: string, { cacheDir, signal, onBytes, onLargeFile }: DescribeOptions) {
  await using file = await openChecked(hostPath)
  const before = await file.stat({ bigint: true })
  const [size, stamp] = [Number(before.size), changeStampOf(before)]
  const memoDir = cacheDir === undefined || size <= PIECE_BYTES ? undefined : join(cacheDir, 'piece-hashes')
  const memo = memoDir && join(memoDir, hash('sha256', `${HOST_TAG} ${hostPath}`))
  const known = tryParseJson(
    memo === undefined ? '' : await readFile(memo, 'utf8').catch(() => '')
  ) as HashedFile | null
  if (known?.stamp === stamp) {
    onBytes?.(size)
    return { hostPath, size, stamp, pieces: known.pieces }
  }
  if (size > PIECE_BYTES) onLargeFile?.({ hostPath, stamp })
  const isSettled = Date.now() - Number(before.ctimeMs) > SETTLED_MS
  const pieces = await hashPieces(file, size, { signal, onBytes })
  if (changeStampOf(await file.stat({ bigint: true })) !== stamp) throw changedMeanwhile(hostPath)
  if (memoDir !== undefined && memo !== undefined && isSettled)
    await mkdir(memoDir, { recursive: true, mode: 0o700 })
      .then(async () => await writeFile(memo, JSON.stringify({ stamp, pieces })))
      // without it, the file is only hashed again
      .catch(() => undefined)
  return { hostPath, size, stamp, pieces }
}

export function changedMeanwhile(hostPath: string): NightshiftError {
  return new NightshiftError('NS_E_INPUT_UNREADABLE', `${hostPath} has changed while it was read`, {
    remedy: 'try again when nothing writes to it'
  })
}

/** For a run on this machine. A user's files are copied for it, and those of the cache linked. */
export function localInputFiles(files: readonly HashedFile[], dir: string): InputFile[] {
  return files.map(({ path, size, hostPath, stamp }) => ({
    path: `${dir}/${path}`,
    size,
    content: stamp === undefined ? { hostPath, isStored: true } : { hostPath, isUserPath: true }
  }))
}
