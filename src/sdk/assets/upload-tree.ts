import { randomUUID } from 'node:crypto'
import { constants } from 'node:fs'
import { copyFile, link, realpath } from 'node:fs/promises'
import { join } from 'node:path'
import type { PendingUpload } from '../../coordinator/access/assets.ts'
import { openChecked } from '../../fs/read-file.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { PIECE_BYTES } from '../../model/asset.ts'
import { NightshiftError } from '../../model/errors.ts'
import { totalSize } from '../../model/files.ts'
import { fileId, pieceSize } from '../../storage/pieces/listing.ts'
import { changedMeanwhile, type HashedFile, changeStampOf } from '../../storage/pieces/local-files.ts'
import { readFully } from '../../storage/pieces/piece-hashes.ts'
import { inParallel } from '../../util/in-parallel.ts'
import { lentDirectory } from '../../util/paths.ts'
import type { ApiClient } from '../client/api-client.ts'
import type { Frontend } from '../frontend.ts'

export const ASSETS_PATH = '/v1/dev/assets'
const CONCURRENCY = 4
const MAX_DAMAGED_COPIES = 3

interface LocalPiece {
  readonly file: HashedFile
  readonly start: number
  readonly size: number
}

/**
 * Sends a coordinator the pieces of these files that it lacks. After an interruption, the next call goes on from there.
 * @param what for the progress line
 * @returns the version
 */
export async function uploadTree(
  client: ApiClient,
  files: readonly HashedFile[],
  { frontend, what, signal }: { readonly frontend: Frontend; readonly what: string; readonly signal: AbortSignal }
): Promise<string> {
  const listed = files.map(({ path, size, pieces }) => ({ path, size, pieces }))
  const begin = async (canLend: boolean): Promise<PendingUpload> =>
    await client.within(signal).post(`${ASSETS_PATH}/uploads`, { files: listed, canLend })
  const { dataDir } = client
  let upload = await begin(dataDir !== undefined)
  if (dataDir !== undefined && upload.missing.length > 0) {
    await lendFiles(client, dataDir, files, upload)
    upload = await begin(false)
  }
  const { version, missing } = upload
  const pieces = piecesOf(files)
  const wanted = missing.flatMap(sha256 =>
    pieces.has(sha256) ? [{ sha256, ...(pieces.get(sha256) as LocalPiece) }] : []
  )
  if (wanted.length === 0) return version
  await frontend.transfer(`uploading ${what}`, totalSize(wanted), async counter => {
    let sent = 0
    await inParallel(wanted, CONCURRENCY, signal, async (piece, stop) => {
      await sendPiece(client, `${ASSETS_PATH}/uploads/${version}/${piece.sha256}`, piece, stop)
      counter.set((sent += piece.size))
    })
  })
  return version
}

function piecesOf(files: readonly HashedFile[]): ReadonlyMap<string, LocalPiece> {
  const pieces = new Map<string, LocalPiece>()
  for (const file of files)
    for (const [index, sha256] of file.pieces.entries())
      pieces.set(sha256, { file, start: (file.start ?? 0) + index * PIECE_BYTES, size: pieceSize(file.size, index) })
  return pieces
}

async function sendPiece(client: ApiClient, path: string, piece: LocalPiece, signal: AbortSignal): Promise<void> {
  const { file, start, size } = piece
  await using handle = await openChecked(file.hostPath)
  const body = async function* (): AsyncGenerator<Uint8Array> {
    yield await readFully(handle, Buffer.allocUnsafeSlow(size), start)
  }
  for (let tries = 1; ; tries++) {
    try {
      await client.putStream(path, body(), signal)
      return
    } catch (error) {
      if (!(error instanceof NightshiftError) || error.code !== 'NS_E_BLOB_CORRUPT') throw error
      if (tries === MAX_DAMAGED_COPIES) throw changedMeanwhile(file.hostPath)
    }
  }
}

/**
 * Puts large files into the data directory of the user's own coordinator, which then need not receive and hash them.
 * Whatever does not work this way is uploaded.
 */
async function lendFiles(client: ApiClient, dataDir: string, files: readonly HashedFile[], upload: PendingUpload) {
  const missing = new Set(upload.missing)
  const large = files.filter(
    ({ size, start, pieces }) => size > PIECE_BYTES && start === undefined && pieces.some(it => missing.has(it))
  )
  for (const file of new Map(large.map(it => [fileId(it), it])).values()) {
    const name = randomUUID()
    const lent = join(lentDirectory(dataDir), name)
    try {
      if (await placeCopy(file, lent).catch(() => false))
        await client.post(`${ASSETS_PATH}/uploads/${upload.version}/lent`, { path: file.path, name })
    } finally {
      await removeFile(lent).catch(() => undefined)
    }
  }
}

/** A user's file is copied, since training may overwrite it in place. False if it has changed since it was hashed. */
async function placeCopy({ hostPath, stamp }: HashedFile, target: string): Promise<boolean> {
  if (stamp === undefined) {
    await link(await realpath(hostPath), target)
    return true
  }
  await using file = await openChecked(hostPath)
  // the descriptor's file, whatever the path leads to by now
  const opened = process.platform === 'linux' ? `/proc/self/fd/${file.fd}` : hostPath
  await copyFile(opened, target, constants.COPYFILE_EXCL | constants.COPYFILE_FICLONE)
  return changeStampOf(await file.stat({ bigint: true })) === stamp
}
