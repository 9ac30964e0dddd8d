import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { CreateMultipartUploadCommand, ListMultipartUploadsCommand, S3Client } from '@aws-sdk/client-s3'
import {
  BlobServiceClient,
  type ContainerClient,
  ContainerSASPermissions,
  StorageSharedKeyCredential
} from '@azure/storage-blob'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import type { StorageCredentials, ResolvedLocation } from '../../src/data/sources/locations.ts'
import { openConnections } from '../../src/network/network-guard.ts'
import { openRemoteStore, readRemoteFile } from '../../src/data/sources/remote-stores.ts'
import type { RemoteStore } from '../../src/data/sources/store-types.ts'
import { bytesOf, streamOf, textOf } from '../support/bytes.ts'
import { type DataServer, SERVERS, startDataServer, NOT_INSTALLED_HINT } from '../support/data-servers.ts'

const signal = new AbortController().signal
const KINDS = ['s3', 'gcs', 'azure'] as const
const SMALL = ['logs/2026-01.txt', 'logs/2026-02.txt', 'logs/2025 (old).txt', 'logs/deep/über uns.txt']

for (const kind of KINDS)
  describe.skipIf(SERVERS[kind] === undefined)(
    `a bucket of ${kind}${SERVERS[kind] === undefined ? `: its server ${NOT_INSTALLED_HINT}` : ''}`,
    () => {
      let server: DataServer
      let dir: string
      const connections = openConnections(true)
      const open = async (
        path: string,
        login: Partial<StorageCredentials> = {},
        bucket = 'data'
      ): Promise<RemoteStore> =>
        await openRemoteStore(placeIn(kind, bucket, path, { ...server.login, ...login }), connections)
      const put = async (path: string, content: Uint8Array): Promise<void> => {
        await (await open('')).write(path, streamOf(content), content.length, signal)
      }
      const paths = async (path: string): Promise<readonly string[]> =>
        (await (await open(path)).list(signal)).map(file => file.path)

      beforeAll(async () => {
        dir = await mkdtemp(join(tmpdir(), 'nightshift-bucket-'))
        server = await startDataServer(kind, dir)
        if (kind === 'azure') await containerOf(server.login).create()
        for (const path of SMALL) await put(path, Buffer.from(path))
      })
      afterAll(async () => {
        await connections.close()
        await server.close()
        await rm(dir, { recursive: true, force: true })
      })

      it('lists a file, a directory or a glob', async () => {
        expect(await paths('logs/2025 (old).txt')).toEqual(['2025 (old).txt'])
        const all = ['2025 (old).txt', '2026-01.txt', '2026-02.txt', 'deep/über uns.txt']
        expect(await paths('logs')).toEqual(all)
        expect(await paths('logs/')).toEqual(all)
        expect(await paths('logs/2026-*.txt')).toEqual(['2026-01.txt', '2026-02.txt'])
        expect(await paths('logs/**/*(*).txt')).toEqual(['2025 (old).txt'])
        expect(await paths('')).toHaveLength(SMALL.length)
        expect(await paths('nothing')).toEqual([])
        const [file] = await (await open('logs/deep')).list(signal)
        expect(await textOf(readRemoteFile(file!, signal))).toBe('logs/deep/über uns.txt')
        expect(await textOf(file!.open(10, signal))).toBe('über uns.txt')
      })

      it('uploads empty and multipart files', async () => {
        const large = Buffer.alloc(20 * 1024 * 1024 + 1, 'nightshift ')
        await put('out/empty', Buffer.alloc(0))
        await put('out/large', large)
        const files = await (await open('out')).list(signal)
        expect(files.map(({ path, size }) => [path, size]).sort()).toEqual([
          ['empty', 0],
          ['large', large.length]
        ])
        for (const file of files) {
          const data = await bytesOf(readRemoteFile(file, signal))
          expect(data.equals(file.size === 0 ? Buffer.alloc(0) : large), file.path).toBe(true)
        }
      })

      // The GCS emulator has no object generations.
      it.skipIf(kind === 'gcs')('refuses a file that changed after it was listed', async () => {
        await put('changing/a.txt', Buffer.from('before'))
        const [file] = await (await open('changing/a.txt')).list(signal)
        await put('changing/a.txt', Buffer.from('after!'))
        await expect(textOf(readRemoteFile(file!, signal))).rejects.toMatchObject({
          code: 'NS_E_INPUT_UNREADABLE',
          message: expect.stringContaining('changed while it was read')
        })
      })

      // The GCS emulator accepts any credentials.
      it.skipIf(kind === 'gcs')('reports invalid credentials without leaking them', async () => {
        const secretKey = Buffer.alloc(64, 'wrong').toString('base64')
        for (const path of ['logs/', 'logs/2026-01.txt']) {
          const error: unknown = await (await open(path, { secretKey })).list(signal).catch((thrown: unknown) => thrown)
          expect(error).toMatchObject({
            code: 'NS_E_INPUT_UNREADABLE',
            message: expect.stringMatching(/access is denied|the secret key is wrong/)
          })
          expect(JSON.stringify(error)).not.toContain(secretKey)
        }
        await expect((await open('x', { secretKey })).write('a', streamOf('a'), 1, signal)).rejects.toMatchObject({
          code: 'NS_E_OUTPUT_UNWRITABLE'
        })
      })

      it.runIf(kind === 'azure')('recognizes directory markers in a hierarchical namespace', async () => {
        for (const name of ['lake', 'lake/sub'])
          await containerOf(server.login).uploadBlockBlob(name, '', 0, { metadata: { hdi_isfolder: 'true' } })
        await put('lake/sub/x', Buffer.alloc(0))
        for (const path of ['lake', 'lake/']) expect(await paths(path)).toEqual(['sub/x'])
      })

      it.runIf(kind === 'azure')('takes a SAS token, a SAS URL and connection strings', async () => {
        const sas = async (rights: string): Promise<string> =>
          await containerOf(server.login).generateSasUrl({
            permissions: ContainerSASPermissions.parse(rights),
            expiresOn: new Date(Date.now() + 3_600_000)
          })
        const { href, search } = new URL(await sas('rwl'))
        const { accessKey, secretKey: key, params } = server.login
        const strings = [
          `AccountName=${accessKey};AccountKey=${key}`,
          `BlobEndpoint=${params['endpoint'] ?? ''};SharedAccessSignature=${search.slice(1)}`
        ]
        for (const [i, secretKey] of [href, search, search.slice(1), ...strings].entries()) {
          const store = await open('sas', { secretKey })
          await store.write('a', streamOf(String(i)), 1, signal)
          expect(await textOf(readRemoteFile((await store.list(signal))[0]!, signal))).toBe(String(i))
        }
        const readOnly = await open('sas', { secretKey: await sas('rl') })
        await expect(readOnly.write('a', streamOf('a'), 1, signal)).rejects.toMatchObject({
          code: 'NS_E_OUTPUT_UNWRITABLE'
        })
      })

      it('reports a missing bucket', async () => {
        const store = await open('x', {}, 'missing')
        const message = expect.stringMatching(/there is no such (bucket|container)/) as string
        await expect(store.list(signal)).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE', message })
        await expect(store.write('a', streamOf('a'), 1, signal)).rejects.toMatchObject({
          code: 'NS_E_OUTPUT_UNWRITABLE',
          message
        })
      })

      it.runIf(kind === 's3')('reports a wrong region', async () => {
        for (const path of ['logs/', 'logs/2026-01.txt']) {
          const place = { ...placeIn('s3', 'data', path, server.login), region: 'eu-west-1' } as ResolvedLocation
          await expect((await openRemoteStore(place, connections)).list(signal)).rejects.toMatchObject({
            code: 'NS_E_INPUT_UNREADABLE',
            message: expect.stringContaining('refuses the region')
          })
        }
      })

      it('leaves no object after an aborted write', async () => {
        const stop = new AbortController()
        const endless = async function* (): AsyncGenerator<Uint8Array> {
          for (let i = 0; ; i++) {
            if (i === 30) stop.abort()
            yield Buffer.alloc(1024 * 1024)
          }
        }
        await expect((await open('stopped')).write('a', endless(), 1024 ** 3, stop.signal)).rejects.toThrow()
        expect(await paths('stopped')).toEqual([])
      })

      it.runIf(kind === 's3')('cleans up multipart uploads after an abort or crash', async () => {
        const { accessKey, secretKey, params } = server.login
        const client = new S3Client({
          region: 'us-east-1',
          endpoint: params['endpoint'] ?? '',
          forcePathStyle: true,
          credentials: { accessKeyId: accessKey, secretAccessKey: secretKey }
        })
        const uploads = async (): Promise<readonly unknown[]> =>
          (await client.send(new ListMultipartUploadsCommand({ Bucket: 'data' }))).Uploads ?? []
        await vi.waitFor(async () => expect(await uploads()).toEqual([]))
        await client.send(new CreateMultipartUploadCommand({ Bucket: 'data', Key: 'again/large' }))
        expect(await uploads()).toHaveLength(1)
        await put('again/large', Buffer.alloc(9 * 1024 * 1024))
        expect(await uploads()).toEqual([])
      })
    }
  )

function placeIn(
  kind: (typeof KINDS)[number],
  bucket: string,
  path: string,
  login: StorageCredentials
): ResolvedLocation {
  if (kind === 'gcs') return { kind, bucket, path, login }
  if (kind === 'azure') return { kind, container: bucket, path, login }
  return { kind, bucket, path, login, region: 'us-east-1', endpoint: login.params['endpoint'] ?? '' }
}

function containerOf({ accessKey, secretKey, params }: StorageCredentials): ContainerClient {
  const keys = new StorageSharedKeyCredential(accessKey, secretKey)
  return new BlobServiceClient(params['endpoint'] ?? '', keys).getContainerClient('data')
}
