import type { PendingUpload } from '../../coordinator/access/assets.ts'
import { openChecked } from '../../fs/read-file.ts'
import { PIECE_BYTES } from '../../model/asset.ts'
import { NightshiftError } from '../../model/errors.ts'
import { totalSize } from '../../model/files.ts'
import { fileId, pieceSize } from '../../storage/pieces/listing.ts'
import { changedMeanwhile, type HashedFile } from '../../storage/pieces/local-files.ts'
import { readFully } from '../../storage/pieces/piece-hashes.ts'
import { inParallel } from '../../util/in-parallel.ts'
import type { ApiClient } from '../client/api-client.ts'
import type { Frontend } from '../frontend.ts'
import { LentCopies } from './lent-copies.ts'

export const ASSETS_PATH = '/v1/dev/assets'
const CONCURRENCY = 4
const MAX_DAMAGED_COPIES = 3

interface LocalPiece {
  readonly file: HashedFile
  readonly start: number
  readonly size: number
}

interface TreeUpload {
  readonly frontend: Frontend
  /** for the progress line */
  readonly what: string
  readonly signal: AbortSignal
  /** those that were begun early */
  readonly copies?: LentCopies | undefined
}

/**
 * Sends a coordinator the pieces of these files that it lacks. After an interruption, the next call goes on from there.
 * @returns the version
 */
export async function uploadTree(
  client: ApiClient,
  files: readonly HashedFile[],
  { frontend, what, signal, copies }: TreeUpload
): Promise<string> {
  const listed = files.map(({ path, size, pieces }) => ({ path, size, pieces }))
  const begin = async (canLend: boolean): Promise<PendingUpload> =>
    await client.within(signal).post(`${ASSETS_PATH}/uploads`, { files: listed, canLend })
  const { dataDir } = client
  let upload = await begin(dataDir !== undefined)
  if (dataDir !== undefined && upload.missing.length > 0) {
    await using lent = copies ?? new LentCopies(dataDir)
    await lendFiles(client, lent, files, upload)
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

/** Whatever does not work this way is uploaded. */
async function lendFiles(client: ApiClient, copies: LentCopies, files: readonly HashedFile[], upload: PendingUpload) {
  const missing = new Set(upload.missing)
  const large = files.filter(
    ({ size, start, pieces }) => size > PIECE_BYTES && start === undefined && pieces.some(it => missing.has(it))
  )
  for (const file of new Map(large.map(it => [fileId(it), it])).values()) {
    const name = await copies.place(file)
    if (name !== undefined)
      await client.post(`${ASSETS_PATH}/uploads/${upload.version}/lent`, { path: file.path, name })
  }
}
