import { hash, randomBytes } from 'node:crypto'
import type { SignedWriters } from '../../model/direct.ts'
import type { Connections } from '../../network/network-guard.ts'
import { sendSigned } from '../../network/signed-http.ts'
import { copySource } from './s3-signer.ts'
import type { RequestSigner } from './store-types.ts'

/**
 * Finds out who may be given a signed write. A server must refuse wrong bytes, or no worker gets one. Untrusted workers
 * get one only if it also refuses to overwrite, and refuses an unsigned `x-amz-` header: with `x-amz-copy-source`, the
 * holder could copy any object that the signer can read.
 */
export async function probeWriters(
  signer: RequestSigner,
  connections: Connections,
  { bucket, prefix }: { readonly bucket: string; readonly prefix: string },
  signal: AbortSignal
): Promise<SignedWriters> {
  const [right, wrong] = [randomBytes(32), randomBytes(32)]
  const content = { sha256: hash('sha256', right), size: right.length }
  const keyOf = (name: string): string => `${prefix}${name}-${content.sha256.slice(0, 16)}`
  const put = async (name: string, bytes: Buffer, extra = {}): Promise<number> => {
    const { url, headers } = await signer.signWrite(keyOf(name), content, signal)
    const request = { url, headers: { ...headers, ...extra } }
    const { statusCode = 500 } = (await sendSigned(connections, request, [bytes], signal)).resume()
    if ([429, 500, 502, 503, 504].includes(statusCode)) throw new Error(`its server answered ${statusCode}`)
    return statusCode
  }
  if ((await put('right', right)) !== 200 || (await put('wrong', wrong)) !== 400) return 'none'
  if ((await signer.inspect(keyOf('right'), signal))?.sha256 !== content.sha256) return 'none'
  if ((await put('right', right)) !== 412) return 'trusted'
  // MinIO refuses an unsigned `x-amz-meta-` header, but no other
  const unsigned = [{ 'x-amz-storage-class': 'STANDARD' }, { 'x-amz-copy-source': copySource(bucket, keyOf('right')) }]
  for (const extra of unsigned) if ((await put('extra', right, extra)) !== 403) return 'trusted'
  return 'any'
}
