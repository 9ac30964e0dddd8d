import { text } from 'node:stream/consumers'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { listInput } from '../../../src/coordinator/io/list-input.ts'
import { type Bucket, bucketStore } from '../../../src/data/sources/bucket.ts'
import { openRemoteStore, readRemoteFile } from '../../../src/data/sources/remote-stores.ts'
import { checkRelativePath } from '../../../src/model/paths.ts'
import { simulatedJob } from '../../simulation/jobs.ts'
import { startService } from './service.ts'

const { signal } = new AbortController()

async function listed(path: string, keys: readonly string[]): Promise<Record<string, string>> {
  const list: Bucket['list'] = async function* (prefix) {
    yield keys.filter(key => key.startsWith(prefix)).map(key => ({ key, size: 1, version: '' }))
  }
  const bucket = { list, find: async _ => undefined, refusalOf: _ => undefined } as Partial<Bucket> as Bucket
  const files = await bucketStore({ kind: 's3', bucket: 'b', path, region: 'r' }, bucket).list(signal)
  return Object.fromEntries(files.map(({ object, path }) => [object?.key ?? '', path]))
}

it('gives every legal key a safe path of its own', async () => {
  const piece = fc.constantFrom('a', ':', '/', '.', '\\', '\n', '%5C', '\u00e9', 'e\u0301', '😀', 'x'.repeat(200))
  const key = fc.array(piece, { minLength: 1, maxLength: 5 }).map(pieces => pieces.join(''))
  await fc.assert(
    fc.property(fc.uniqueArray(key, { maxLength: 200, size: 'max' }), async keys => {
      const paths = Object.values(await listed('', keys))
      expect(new Set(paths.map(checkRelativePath))).toEqual(new Set(paths))
      expect(new Set(paths).size).toBe(keys.filter(key => !key.endsWith('/')).length)
    })
  )
})

it('leaves ordinary keys as they are, and percent-encodes what no path may hold', async () => {
  const paths = { 'ab:1.txt': 'ab:1.txt', 'a:1.txt': 'a%3A1.txt', 'a//b': 'a/%2Fb', '../up': '%2E./up', '5%': '5%' }
  expect(await listed('', Object.keys(paths))).toEqual(paths)
})

it.each([
  ['run[1]/', ['a.txt', 'b.csv']],
  ['run\\[1]/*.txt', ['run[1]/a.txt']],
  ['run[1]/*.txt', ['run1/c.txt']]
])('reads %s as a pattern, and else as a directory', async (path, expected) => {
  expect(Object.values(await listed(path, ['run[1]/a.txt', 'run[1]/b.csv', 'run1/c.txt']))).toEqual(expected)
})

it.each([true, false])('names an archived object from the listing, unless it is restored (%s)', async isRestored => {
  const reads: string[] = []
  const { connections, endpoint } = await startService(({ url = '' }, response) => {
    const entry = (key: string, kind: string): string =>
      `<Contents><Key>${key}</Key><Size>1</Size><StorageClass>${kind}</StorageClass></Contents>`
    if (url.includes('list-type'))
      return void response.end(
        `<ListBucketResult>${entry('hot', 'STANDARD')}${entry('cold', 'GLACIER')}</ListBucketResult>`
      )
    reads.push(url.split('?')[0] ?? '')
    if (isRestored) response.end('x')
    else response.writeHead(403).end('<Error><Code>InvalidObjectState</Code></Error>')
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  const input = listInput(simulatedJob('j-1'), { store, name: 's3://b/' }, undefined, { signal })
  const refusal = { code: 'NS_E_INPUT_UNREADABLE', message: expect.stringMatching(/cold: .*archived/) }
  await (isRestored
    ? expect(input).resolves.toHaveProperty('files.length', 2)
    : expect(input).rejects.toMatchObject(refusal))
  expect(reads).toEqual(['/b/cold'])
})

it('sees the retention of an object', async () => {
  const { connections, endpoint } = await startService(({ url }, response) => {
    response.writeHead(200, url?.includes('held') === true ? { 'x-amz-object-lock-mode': 'COMPLIANCE' } : {}).end()
  })
  const { objects } = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  expect(await objects?.find('held', signal)).toMatchObject({ isRetained: true })
  expect(await objects?.find('free', signal)).not.toHaveProperty('isRetained')
})

it.each([
  [201, {}, true],
  [206, { 'content-range': 'bytes 0-3/4' }, true],
  [206, { 'content-range': 'bytes 0-3/9' }, false]
])('takes an HTTP response with status %i and %j for the file: %s', async (status, headers, isFile) => {
  const { connections, endpoint } = await startService(
    (_, response) => void response.writeHead(status, headers).end('data')
  )
  const store = await openRemoteStore({ kind: 'http', url: `${endpoint}/a.txt` }, connections)
  const read = store.list(signal).then(async ([file]) => file && (await text(file.open(0, signal))))
  await (isFile
    ? expect(read).resolves.toBe('data')
    : expect(read).rejects.toHaveProperty('code', 'NS_E_INPUT_UNREADABLE'))
})

it.each([
  ['another ETag', ['"1"', '"2"']],
  ['no ETag', []]
])('does not resume an object from a server that ignores If-Match and sends %s', async (_, etags) => {
  let reads = 0
  const { connections, endpoint } = await startService(({ method }, response) => {
    const etag = etags[reads]
    response.writeHead(200, { 'content-length': 4, ...(etag === undefined ? {} : { etag }) })
    if (method === 'HEAD') response.end()
    else if (reads++ > 0) response.end('NEW!')
    else response.write('ol', () => response.socket?.end())
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: 'a.txt', region: 'r', endpoint }, connections)
  const [file] = await store.list(signal)
  await expect(text(readRemoteFile(file!, signal))).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
  expect(reads).toBe(2)
})
