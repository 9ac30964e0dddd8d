import { createPrivateKey, generateKeyPairSync } from 'node:crypto'
import type { IncomingMessage, RequestListener } from 'node:http'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import { expect, it, onTestFinished, vi } from 'vitest'
import { deadline } from '../../../src/util/deadline.ts'
import { resolveRemoteLocation } from '../../../src/data/sources/locations.ts'
import { openRemoteStore, readRemoteFile } from '../../../src/data/sources/remote-stores.ts'
import type { RemoteFile } from '../../../src/data/sources/store-types.ts'
import { startService } from './service.ts'

/** The only file of a fake service that handles downloads with `answer`. */
async function fileAt(answer: RequestListener, metadata = {}): Promise<RemoteFile> {
  const { connections, endpoint } = await startService((request, response) => {
    if (request.url?.includes('alt=media') === true) answer(request, response)
    else
      response
        .setHeader('content-type', 'application/json')
        .end(JSON.stringify({ name: 'in/a b', size: '5', generation: '7', ...metadata }))
  })
  const login = { accessKey: '', secretKey: '{"client_email":"a@b","private_key":"c"}', params: { endpoint } }
  const store = await openRemoteStore({ kind: 'gcs', bucket: 'data', path: 'in/a b', login }, connections)
  return (await store.list(deadline(60_000)))[0] as RemoteFile
}

it('reads the listed generation from an offset', async () => {
  const file = await fileAt(({ url, headers }, response) => response.writeHead(206).end(`${url} ${headers.range}`))
  expect(await text(file.open(2, deadline(60_000)))).toBe(
    '/storage/v1/b/data/o/in%2Fa%20b?alt=media&generation=7 bytes=2-'
  )
})

it.each([true, false])('reads and resumes a gzip-encoded object; served compressed: %s', async isCompressed => {
  const content = 'id,name\n'.repeat(600)
  const file = await fileAt(
    (_, response) =>
      isCompressed ? response.setHeader('content-encoding', 'gzip').end(gzipSync(content)) : response.end(content),
    { contentEncoding: 'gzip' }
  )
  expect(await text(readRemoteFile(file, deadline(60_000)))).toBe(content)
  expect(await text(file.open(1001, deadline(60_000)))).toBe(content.slice(1001))
})

it('handles a truncated error response without an unhandled rejection', async () => {
  const unheard = vi.fn()
  process.on('unhandledRejection', unheard)
  onTestFinished(() => void process.off('unhandledRejection', unheard))
  const file = await fileAt((_, response) => {
    response.writeHead(403, { 'content-length': 100 }).write('no')
    setTimeout(() => response.destroy(), 100)
  })
  const failure = await text(file.open(0, deadline(30_000))).catch((error: unknown) => error)
  expect(unheard).not.toHaveBeenCalled()
  expect(failure).toMatchObject({ message: expect.stringContaining('access is denied') as string })
})

it('lists only the required fields, since metadata can inflate a page to 50 MB', async () => {
  const asked: (string | null)[] = []
  const { connections, endpoint } = await startService(({ url = '' }, response) => {
    const query = new URL(url, endpoint).searchParams
    asked.push(query.get('fields'))
    const name = query.get('pageToken') ?? 'a'
    const page = { items: [{ name, size: '5', generation: '7' }], ...(name === 'a' ? { nextPageToken: 'b' } : {}) }
    response.setHeader('content-type', 'application/json').end(JSON.stringify(page))
  })
  const login = { accessKey: '', secretKey: '{"client_email":"a@b","private_key":"c"}', params: { endpoint } }
  const store = await openRemoteStore({ kind: 'gcs', bucket: 'data', path: '', login }, connections)
  expect((await store.list(deadline(60_000))).map(({ path, size }) => `${path} ${size}`)).toEqual(['a 5', 'b 5'])
  expect(asked).toEqual(Array(2).fill('items(name,size,generation,contentEncoding),nextPageToken'))
})

it.each(['.', '..'])('does not request the object %j, whose URL would resolve to the bucket', async path => {
  const asked: (string | null)[] = []
  const { connections, endpoint } = await startService(({ url = '' }, response) => {
    asked.push(new URL(url, endpoint).searchParams.get('fields'))
    response.setHeader('content-type', 'application/json').end('{}')
  })
  const login = { accessKey: '', secretKey: '{"client_email":"a@b","private_key":"c"}', params: { endpoint } }
  const store = await openRemoteStore({ kind: 'gcs', bucket: 'data', path, login }, connections)
  expect(await store.list(deadline(60_000))).toEqual([])
  expect(asked).toEqual(['items(name,size,generation,contentEncoding),nextPageToken'])
})

const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 })

async function openWithKey(key: string | Buffer, bucket = 'data'): Promise<string> {
  const { connections } = await startService()
  const login = { accessKey: '', secretKey: JSON.stringify({ client_email: 'a@b', private_key: key }), params: {} }
  await openRemoteStore({ kind: 'gcs', bucket, path: '', login }, connections)
  return 'opened'
}

/** The RSA key with components replaced by values of these byte lengths. */
function keyWith(lengths: Readonly<Record<string, number>>): string | Buffer {
  const numbers = Object.entries(lengths).map(([name, bytes]) => [name, Buffer.alloc(bytes, 255).toString('base64url')])
  const key = { ...privateKey.export({ format: 'jwk' }), ...Object.fromEntries(numbers) } as Record<string, string>
  // as DER, because Node refuses a JWK whose numbers do not fit together
  const encoded = (tag: number, body: Buffer): Buffer =>
    Buffer.from([tag, 0x82, body.length >> 8, body.length, ...body])
  const integers = (['n', 'e', 'd', 'p', 'q', 'dp', 'dq', 'qi'] as const).map(name => {
    const bytes = Buffer.from(key[name] ?? '', 'base64url')
    return encoded(2, bytes.readInt8() < 0 ? Buffer.from([0, ...bytes]) : bytes)
  })
  const der = encoded(0x30, Buffer.concat([Buffer.from([2, 1, 0]), ...integers]))
  return createPrivateKey({ key: der, format: 'der', type: 'pkcs1' }).export({ type: 'pkcs8', format: 'pem' })
}

it('accepts RSA keys of up to 4096 bits in PKCS#1 and PKCS#8', async () => {
  expect(await openWithKey(privateKey.export({ type: 'pkcs1', format: 'pem' }))).toBe('opened')
  const longest = generateKeyPairSync('rsa', { modulusLength: 4096 }).privateKey
  expect(await openWithKey(longest.export({ type: 'pkcs8', format: 'pem' }))).toBe('opened')
})

it.each([
  ['a long modulus', keyWith({ n: 1250 })],
  ['a long public exponent', keyWith({ e: 1000 })],
  ['another method', generateKeyPairSync('ed25519').privateKey.export({ type: 'pkcs8', format: 'pem' })]
])('rejects a key with %s, since signing could block for seconds', async (_, key) => {
  await expect(openWithKey(key)).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
})

it('needs no check of a long factor, since OpenSSL cannot load such a key', () => {
  expect(() => keyWith({ p: 700, dp: 700 })).toThrow()
})

it.each(['data/o/huge?alt=media&x=', '../../../data/huge#', '..'])(
  'rejects URL injection through the bucket name %j',
  async bucket => {
    await expect(openWithKey(keyWith({}), bucket)).rejects.toThrow('is not a valid bucket name')
  }
)

it('does not expand {{projectId}} in names, which could exhaust memory', async () => {
  const asked: string[] = []
  const { connections, endpoint } = await startService((request, response) => {
    asked.push(request.url ?? '')
    request.resume().on('end', () => response.writeHead(403).end())
  })
  const secretKey = JSON.stringify({ client_email: 'a@b', private_key: 'c', project_id: 'endless' })
  const login = { accessKey: '', secretKey, params: { endpoint } }
  const store = await openRemoteStore({ kind: 'gcs', bucket: 'data', path: '{{projectId}}', login }, connections)
  await expect(store.write('a', Readable.from([Buffer.from('a')]), 1, deadline(60_000))).rejects.toThrow('denied')
  expect(asked.join()).not.toContain('endless')
})

it('aborts the part request when its upload is aborted', async () => {
  const stop = new AbortController()
  let part: IncomingMessage | undefined
  const { connections, endpoint } = await startService((request, response) => {
    if (request.method === 'POST') return void response.writeHead(200, { location: `${endpoint}/part` }).end()
    part = request.resume()
    stop.abort()
  })
  const login = { accessKey: '', secretKey: '{"client_email":"a@b","private_key":"c"}', params: { endpoint } }
  const store = await openRemoteStore({ kind: 'gcs', bucket: 'data', path: '', login }, connections)
  const pieces = Array.from({ length: 20 }, () => Buffer.alloc(1024 ** 2))
  await expect(store.write('a', Readable.from(pieces), 20 * 1024 ** 2, stop.signal)).rejects.toThrow('aborted')
  await vi.waitFor(() => expect(part?.socket.destroyed).toBe(true), 30_000)
})

it('rejects a name with a lone surrogate, which would hang the listing', () => {
  const placeAt = (name: string) =>
    resolveRemoteLocation({ dataSourceDescriptor: 'gcs', params: { bucketName: 'data', name } }, undefined)
  expect(() => placeAt('\ud83d*')).toThrow('not valid Unicode')
  expect(placeAt('\ud83d\ude00*')).toMatchObject({ path: '😀*' })
})
