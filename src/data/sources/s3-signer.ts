import { HeadObjectCommand, NotFound, type S3Client } from '@aws-sdk/client-s3'
import { SIGNATURE_TTL_MS, type SignedRequest } from '../../model/direct.ts'
import type { RequestSigner } from './store-types.ts'

interface Address {
  readonly protocol: string
  readonly hostname: string
  readonly port?: number
  readonly path: string
}

interface Presigner {
  readonly presign: (request: object, options: object) => Promise<{ readonly query: Record<string, string> }>
}

/** In the query, which is the SDK's default, no server checks it. */
const CHECKSUM = 'x-amz-checksum-sha256'

const escape = (text: string): string =>
  encodeURIComponent(text).replaceAll(/[!'()*]/g, char => `%${char.charCodeAt(0).toString(16).toUpperCase()}`)
const escapeKey = (key: string): string => key.split('/').map(escape).join('/')

/** @param isAnonymous the bucket is public, and its requests need no signature */
export function s3Signer(Bucket: string, client: S3Client, isAnonymous: boolean): RequestSigner {
  let bucketAddress: Address | undefined

  /** Also learns the bucket's address, which depends on its name and on redirects to its region. */
  const inspect: RequestSigner['inspect'] = async (Key, abortSignal) => {
    const command = new HeadObjectCommand({ Bucket, Key, ChecksumMode: 'ENABLED' })
    let sent: Address | undefined
    command.middlewareStack.add(
      next => async args => {
        sent = args.request as Address
        return await next(args)
      },
      { step: 'deserialize' }
    )
    const found = await client.send(command, { abortSignal }).catch((error: unknown) => {
      if (!(error instanceof NotFound)) throw error
    })
    const { protocol, hostname, port, path } = sent as Address
    bucketAddress = { protocol, hostname, port, path: path.slice(0, -escapeKey(Key).length) }
    if (found === undefined) return undefined
    const sha256 = Buffer.from(found.ChecksumSHA256 ?? '', 'base64').toString('hex')
    return { key: Key, size: found.ContentLength ?? 0, version: found.ETag, sha256 }
  }

  async function sign(
    method: string,
    key: string,
    headers: SignedRequest['headers'],
    signal: AbortSignal
  ): Promise<SignedRequest> {
    if (bucketAddress === undefined) await inspect(key, signal)
    const { protocol, hostname, port, path: base } = bucketAddress as Address
    const [host, path] = [port === undefined ? hostname : `${hostname}:${port}`, base + escapeKey(key)]
    const url = `${protocol}//${host}${path}`
    if (isAnonymous) return { url, headers }
    const signer = (await client.config.signer()) as unknown as Presigner
    const { query } = await signer.presign(
      { method, path, query: {}, headers: { ...headers, host, 'X-Amz-Content-Sha256': 'UNSIGNED-PAYLOAD' } },
      {
        expiresIn: SIGNATURE_TTL_MS / 1000,
        signingRegion: await client.config.region(),
        unhoistableHeaders: new Set([CHECKSUM])
      }
    )
    const params = Object.entries(query).map(([name, value]) => `${name}=${escape(value)}`)
    return { url: `${url}?${params.join('&')}`, headers }
  }

  return {
    inspect,
    signRead: async ({ key, version }, signal) => await sign('GET', key, { 'if-match': version }, signal),
    signWrite: async (key, { sha256, size }, signal) => {
      const checksum = Buffer.from(sha256, 'hex').toString('base64')
      return await sign('PUT', key, { 'content-length': `${size}`, 'if-none-match': '*', [CHECKSUM]: checksum }, signal)
    }
  }
}

/** The value of `x-amz-copy-source`. */
export const copySource = (bucket: string, key: string): string => `${bucket}/${escapeKey(key)}`
