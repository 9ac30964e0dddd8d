import { sha256 } from '@noble/hashes/sha2.js'
import { type ListedFile, PIECE_BYTES } from '../../../model/asset.ts'
import { ApiRequestError, lines, putBytes, requestApi } from '../../connection.ts'

export interface PushProgress {
  readonly step: 'Reading' | 'Uploading' | 'Fetching'
  readonly bytes: number
  readonly total?: number | undefined
}

interface PushControl {
  readonly onProgress: (progress: PushProgress) => void
  readonly signal: AbortSignal
}

export interface AssetFile {
  readonly path: string
  readonly file: File
}

type PullLine =
  | { readonly bytes: number; readonly total?: number }
  | { readonly asset: object }
  | { readonly error: { readonly code: string; readonly message: string; readonly remedy?: string } }

/** Has the coordinator fetch an asset from a hub, a URL or a bucket. */
export async function requestPull(request: object, { onProgress, signal }: PushControl): Promise<void> {
  onProgress({ step: 'Fetching', bytes: 0 })
  for await (const line of lines<PullLine>('/v1/dev/assets/pull', signal, request)) {
    if ('asset' in line) return
    if ('error' in line) throw new ApiRequestError(line.error.message, line.error.code, line.error.remedy)
    onProgress({ step: 'Fetching', ...line })
  }
  throw new ApiRequestError('the coordinator stopped before the asset was complete', 'NS_E_NO_COORDINATOR', 'try again')
}

/** Uploads only the pieces that the coordinator lacks. */
export async function uploadAsset(name: string, chosen: readonly AssetFile[], control: PushControl): Promise<void> {
  const { onProgress, signal } = control
  const { files, pieces } = await listingOf(chosen, control)
  const path = '/v1/dev/assets/uploads'
  const { version, missing } = await requestApi<{ version: string; missing: string[] }>('POST', path, { files }, signal)
  const wanted = new Set(missing)
  const toSend = [...pieces].filter(([hash]) => wanted.has(hash))
  const total = toSend.reduce((sum, [, piece]) => sum + piece.size, 0)
  let bytes = 0
  for (const [hash, piece] of toSend) {
    onProgress({ step: 'Uploading', bytes, total })
    await putBytes(`${path}/${version}/${hash}`, piece, signal)
    bytes += piece.size
  }
  await requestApi('POST', '/v1/dev/assets', { name, version }, signal)
}

async function listingOf(chosen: readonly AssetFile[], { onProgress, signal }: PushControl) {
  const total = chosen.reduce((sum, { file }) => sum + file.size, 0)
  const pieces = new Map<string, Blob>()
  const files: ListedFile[] = []
  let bytes = 0
  for (const { path, file } of chosen) {
    const hashes: string[] = []
    for (let start = 0; start < file.size; start += PIECE_BYTES) {
      signal.throwIfAborted()
      onProgress({ step: 'Reading', bytes, total })
      const piece = file.slice(start, start + PIECE_BYTES)
      const hash = await hashOf(piece)
      pieces.set(hash, piece)
      hashes.push(hash)
      bytes += piece.size
    }
    files.push({ path, size: file.size, pieces: hashes })
  }
  return { files, pieces }
}

/** WebCrypto is several times faster, but exists only on loopback and over TLS. */
async function hashOf(piece: Blob): Promise<string> {
  const data = new Uint8Array(await piece.arrayBuffer())
  return (isSecureContext ? new Uint8Array(await crypto.subtle.digest('SHA-256', data)) : sha256(data)).toHex()
}
