import { hash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { Socket } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { type Bucket, bucketStore } from '../../../src/data/sources/bucket.ts'
import { resolveRemoteLocation } from '../../../src/data/sources/locations.ts'
import { openConnections } from '../../../src/network/network-guard.ts'
import { openRemoteStore } from '../../../src/data/sources/remote-stores.ts'
import { expectManyListeners } from '#timers'
import { deadline } from '../../../src/util/deadline.ts'
import { streamOf } from '../../support/bytes.ts'
import { heapBytes } from '../../support/memory.ts'
import { startService } from './service.ts'

it('aborts a write to an unresponsive bucket', async () => {
  const { server, connections, endpoint } = await startService()
  const login = { accessKey: 'key', secretKey: 'secret', params: {} }
  const place = { kind: 's3', bucket: 'data', path: 'out/', region: 'us-east-1', endpoint, login } as const
  const store = await openRemoteStore(place, connections)
  const stop = new AbortController()
  const written = store.write('a.txt', streamOf(Buffer.from('a')), 1, stop.signal)
  await once(server, 'request')
  stop.abort()
  await expect(written).rejects.toThrow()
})

it('splits a part into small writes to avoid the idle timeout, and resends it on retry', async () => {
  const bodies: Buffer[] = []
  const { connections, endpoint } = await startService((request, response) => {
    void buffer(request).then(body => response.writeHead(bodies.push(body) === 1 ? 503 : 200).end())
  })
  const written = vi.spyOn(Socket.prototype, 'write')
  onTestFinished(() => written.mockRestore())
  const data = randomBytes(2 ** 20 + 1)
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  await store.write('a', streamOf(data), data.length, deadline(60_000))
  expect(bodies.map(body => body.equals(data))).toEqual([true, true])
  expect(Math.max(...written.mock.calls.map(([piece]) => piece.length))).toBe(128 * 1024)
})

const LONG = 'a'.repeat(60_000)

it.each([
  ['versions', '', LONG],
  ['directory names', `${LONG}/`, '']
])('rejects a listing with oversized %s', async (_, path, version) => {
  const list: Bucket['list'] = async function* () {
    yield Array.from({ length: 1000 }, (_, i) => ({ key: `${path}${i}`, size: 1, version }))
  }
  const store = bucketStore({ kind: 's3', bucket: 'b', path, region: 'r' }, {
    list,
    refusalOf: _ => undefined
  } as Bucket)
  await expect(store.list(new AbortController().signal)).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
})

it('handles a write aborted before it starts without an uncaught exception', async () => {
  const uncaught = vi.fn()
  process.on('uncaughtException', uncaught)
  onTestFinished(() => void process.off('uncaughtException', uncaught))
  // Simulates a backend that makes a request before reading the data.
  const write: Bucket['write'] = async (_key, data) => {
    await delay(20)
    await data.toArray()
  }
  const store = bucketStore({ kind: 's3', bucket: 'b', path: '', region: 'r' }, {
    write,
    refusalOf: _ => undefined
  } as Bucket)
  const written = store.write('a.txt', streamOf(Buffer.from('a')), 1, AbortSignal.abort())
  await expect(written).rejects.toThrow(/aborted/)
  expect(uncaught).not.toHaveBeenCalled()
})

it('reads only the start of a large error response', async () => {
  const { connections, endpoint } = await startService((_, response) => {
    response.writeHead(403).write(Buffer.alloc(2 ** 20, 'a'))
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  const written = store.write('a.txt', streamOf(Buffer.from('a')), 1, deadline(30_000))
  await expect(written).rejects.toThrow(/access is denied/)
})

it.each([
  ['was stopped', 1, false],
  ['was stopped between its parts', 9 * 2 ** 20, false],
  ['was answered before it was sent', 8 * 2 ** 20, true]
])('leaves no request open after a write that %s', async (_, size, respondsEarly) => {
  const stop = new AbortController()
  const sockets: Socket[] = []
  const { connections, endpoint } = await startService((request, response) => {
    if (request.method !== 'PUT') return void response.end('<Result><UploadId>1</UploadId></Result>')
    sockets.push(request.socket)
    if (respondsEarly) request.socket.write('HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n')
    else stop.abort()
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  const written = store.write('a', streamOf(Buffer.alloc(size)), size, stop.signal)
  await (respondsEarly ? written : expect(written).rejects.toThrow())
  expect(sockets).not.toEqual([])
  await vi.waitFor(() => expect(Object.values(connections.httpAgent.sockets).flat()).toHaveLength(0))
})

it('closes an idle connection that receives unsolicited data', async () => {
  const sockets: Socket[] = []
  const { connections, endpoint } = await startService((request, response) => {
    sockets.push(request.socket)
    response.end('<ListBucketResult></ListBucketResult>')
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  const idle = (): readonly unknown[] => Object.values(connections.httpAgent.freeSockets).flat()
  for (let i = 0; i < 2; i++) {
    await store.list(deadline(60_000))
    await vi.waitFor(() => expect(idle()).toHaveLength(1))
  }
  expect(sockets).toHaveLength(2)
  expect(sockets[1]).toBe(sockets[0])
  sockets[0]?.write('\r\n')
  await vi.waitFor(() => expect(idle()).toHaveLength(0))
})

it.each([
  ['of more than a few megabytes', `<!--${LONG}-->`.repeat(80), /oversized response/],
  ['with very many attributes', `<a${' b=""'.repeat(1000)}/>`.repeat(300), /too many XML tokens/],
  ['with a number as a tag', '<a><1000/></a>', /malformed XML/],
  ['with a number as an attribute', '<a b="" 1000=""/>', /malformed XML/],
  ['with one behind what only the library takes for a value', '<a b=x>x1000=""/>', /malformed XML/],
  ['with one in what only looks like text', '<![cdata[ 1000=""/>', /malformed XML/]
])('rejects a listing page %s', async (_, filling, why) => {
  const { connections, endpoint } = await startService((_, response) => {
    response.end(`<ListBucketResult>${filling}</ListBucketResult>`)
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  await expect(store.list(deadline(60_000))).rejects.toThrow(why)
})

it('accepts real XML attributes and file names that resemble them', async () => {
  const { connections, endpoint } = await startService((_, response) => {
    response.end(`<?xml version='1.0'?>\n<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/" xmlns:a = 'b' >
      <Prefix /><Contents><Key>a 1000="b"</Key></Contents><Contents><Key><![CDATA[c]]></Key></Contents>
      </ListBucketResult>`)
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  expect(await store.list(deadline(60_000))).toMatchObject([{ path: 'a 1000="b"' }, { path: 'c' }])
})

it.each(['NaN', 'Infinity', '-1'])('rejects a size of %s', async size => {
  const { connections, endpoint } = await startService((_, response) => {
    response.end(`<ListBucketResult><Contents><Key>a</Key><Size>${size}</Size></Contents></ListBucketResult>`)
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  await expect(store.list(deadline(60_000))).rejects.toThrow(/invalid object size/)
})

it('rejects an oversized continuation token that is split by comments', async () => {
  const token = `<NextContinuationToken>${`${LONG}<!---->`.repeat(2)}</NextContinuationToken>`
  const { connections, endpoint } = await startService((_, response) => {
    response.end(`<ListBucketResult>${token}</ListBucketResult>`)
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  await expect(store.list(deadline(60_000))).rejects.toThrow(/very long name or token/)
})

it('does not retain the key prefix through a file path', async () => {
  const path = `${'a'.repeat(8000)}/`
  const list: Bucket['list'] = async function* () {
    const page = Array.from({ length: 2000 }, (_, i) => ({ key: `${path}the file number ${i}`, size: 0, version: '' }))
    yield structuredClone(page)
  }
  const bucket = { list, refusalOf: _ => undefined } as Bucket
  const store = bucketStore({ kind: 's3', bucket: 'b', path, region: 'r' }, bucket)
  const before = heapBytes()
  const paths = await store.list(deadline(60_000)).then(files => files.map(file => file.path))
  await delay(0)
  expect(heapBytes() - before).toBeLessThan(4 * 2 ** 20)
  expect(paths).toHaveLength(2000)
})

it('keeps user-supplied regions out of the unbounded SDK cache', async () => {
  const signed: string[] = []
  const { connections, endpoint } = await startService(({ headers }, response) => {
    signed.push(headers.authorization?.split('/')[2] ?? '')
    response.end('<ListBucketResult></ListBucketResult>')
  })
  const listIn = async (cloudRegion: string): Promise<unknown> => {
    const location = { dataSourceDescriptor: 's3', params: { bucketName: 'b', endpoint, cloudRegion } }
    const place = resolveRemoteLocation(location, { accessKey: 'key', secretKey: 'secret', params: {} })
    return await (await openRemoteStore(place, connections)).list(deadline(60_000))
  }
  const added = vi.spyOn(Set.prototype, 'add')
  onTestFinished(() => added.mockRestore())
  await listIn('made-up-1')
  expect(added.mock.calls.flat()).not.toContain('made-up-1')
  expect(signed).toEqual(['made-up-1'])
  for (const region of ['*', 'example.org/']) await expect(listIn(region)).rejects.toThrow(/is not a region/)
})

it('creates no session for a directory bucket, since that request cannot be aborted', async () => {
  const { connections, endpoint } = await startService((_, response) => {
    response.end('<ListBucketResult></ListBucketResult>')
  })
  const login = { accessKey: 'key', secretKey: 'secret', params: {} }
  const place = { kind: 's3', bucket: 'b--usw2-az1--x-s3', path: '', region: 'us-west-2', endpoint, login } as const
  expect(await (await openRemoteStore(place, connections)).list(deadline(60_000))).toEqual([])
})

it('leaks no agent entry for a blocked private address', async () => {
  const connections = openConnections(false)
  onTestFinished(connections.close)
  for (const endpoint of ['http://127.0.0.2', 'https://127.0.0.2']) {
    const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
    await expect(store.list(deadline(60_000))).rejects.toThrow(/own network/)
  }
  expect([connections.httpAgent, connections.httpsAgent].flatMap(({ sockets }) => Object.keys(sockets))).toEqual([])
})

it('closes the connection of a response with unparsable headers', async () => {
  const sockets: Socket[] = []
  const { connections, endpoint } = await startService(({ method, socket }, response) => {
    if (method === 'HEAD') return void response.writeHead(200, { 'content-length': 2 }).end()
    sockets.push(socket)
    response.writeHead(200, { 'content-length': 2, 'last-modified': 'no date' }).write('a')
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: 'a', region: 'r', endpoint }, connections)
  const { signal } = new AbortController()
  for (const file of await store.list(signal)) await expect(buffer(file.open(0, signal))).rejects.toThrow(/no date/)
  await vi.waitFor(() => expect(sockets.map(({ destroyed }) => destroyed)).toEqual([true]), 30_000)
})

it('fails a request on a protocol upgrade', async () => {
  const { connections, endpoint } = await startService(({ socket }) =>
    socket.write('HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: other\r\n\r\n')
  )
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  await expect(store.list(deadline(30_000))).rejects.toThrow(/another protocol/)
  await expect(store.write('a', streamOf(Buffer.from('a')), 1, deadline(30_000))).rejects.toThrow(/another protocol/)
})

it('releases an aborted write while the service holds many connections', async () => {
  let held = 0
  const { connections, endpoint } = await startService(({ method }) => (held += Number(method === 'GET')))
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  const { httpAgent } = connections
  const requests = (): number => [httpAgent.sockets, httpAgent.requests].flatMap(Object.values).flat().length
  const [end, stop] = [new AbortController(), new AbortController()]
  onTestFinished(() => end.abort())
  expectManyListeners(end.signal)
  for (let i = 0; i < 32; i++) store.list(end.signal).catch(() => undefined)
  await vi.waitFor(() => expect(held).toBe(32))
  const written = store.write('a', streamOf(Buffer.alloc(2 ** 20)), 2 ** 20, stop.signal)
  await vi.waitFor(() => expect(requests()).toBe(33))
  stop.abort()
  await expect(written).rejects.toThrow()
  await vi.waitFor(() => expect(requests()).toBe(32), 8000)
})

it.each([403, 200])('does not accumulate error codes from responses with status %i', async status => {
  let count = 0
  const { connections, endpoint } = await startService((_, response) => {
    const code = `<Code><![CDATA[made up for ${status}, number ${count++}#Code]]></Code>`
    response.writeHead(status).end(`<Error>${code}${`<!--€${LONG}-->`.repeat(4)}</Error>`)
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  const refused = async (): Promise<void> => await expect(store.list(deadline(60_000))).rejects.toThrow()
  await refused()
  const before = heapBytes()
  while (count < 20) await refused()
  expect(heapBytes() - before).toBeLessThan(4 * 2 ** 20)
})

it.each([
  [404, '<Code>NoSuchBucket</Code>', 'there is no such bucket'],
  [400, '<Code>Unheard.Of</Code><Message>Zu groß &amp; spät</Message>', 'Zu groß & spät'],
  [400, '<Code>constructor</Code><Message>no</Message>', 'its service refuses']
])('explains the error response %i %s', async (status, tags, why) => {
  const { connections, endpoint } = await startService((_, response) => {
    response.writeHead(status).end(`<?xml version="1.0"?>\n<Error>${tags}<Key>a#b</Key></Error>`)
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  await expect(store.list(deadline(60_000))).rejects.toThrow(why)
})

it('resumes a read on a server that ignores ranges', async () => {
  const { connections, endpoint } = await startService((_, response) => {
    response.writeHead(200, { 'content-length': 6, etag: '"1"' }).end('abcdef')
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: 'a', region: 'r', endpoint }, connections)
  const { signal } = new AbortController()
  const reads = (await store.list(signal)).map(async file => String(await buffer(file.open(4, signal))))
  expect(await Promise.all(reads)).toEqual(['ef'])
})

/** Lists five keys in pages of two. */
async function listedWith(ending: (isTruncated: boolean) => string, knowsStartAfter = true) {
  const { connections, endpoint } = await startService(({ url }, response) => {
    const after = new URL(url!, 'http://localhost').searchParams.get('start-after') ?? ''
    const rest = ['a', 'b', 'c', 'd', 'e'].filter(key => !knowsStartAfter || key > after)
    const page = rest.slice(0, 2).map(key => `<Contents><Key>${key}</Key></Contents>`)
    response.end(`<ListBucketResult>${page.join('')}${ending(rest.length > 2)}</ListBucketResult>`)
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  return (await store.list(deadline(30_000))).map(({ path }) => path).join('')
}

it.each(['', '<NextContinuationToken/>'])('lists all pages of a service whose token is "%s"', async token => {
  expect(await listedWith(isTruncated => `<IsTruncated>${isTruncated}</IsTruncated>${token}`)).toBe('abcde')
})

it('ignores the token of a complete listing', async () => {
  const ending = '<IsTruncated>false</IsTruncated><NextContinuationToken>x</NextContinuationToken>'
  expect(await listedWith(() => ending)).toBe('ab')
})

it('refuses a truncated listing that cannot be continued', async () => {
  const listed = listedWith(() => '<IsTruncated>true</IsTruncated>', false)
  await expect(listed).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
})

it.each([
  [0, 1],
  [5, 1],
  [9 * 2 ** 20, 2]
])('sends Content-MD5 with each part of %i bytes', async (size, parts) => {
  const matches: boolean[] = []
  const { connections, endpoint } = await startService((request, response) => {
    void buffer(request).then(body => {
      if (request.method === 'PUT') matches.push(request.headers['content-md5'] === hash('md5', body, 'base64'))
      response.writeHead(200, { etag: '"1"' }).end('<Result><UploadId>1</UploadId></Result>')
    })
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  await store.write('a', streamOf(randomBytes(size)), size, deadline(60_000))
  expect(matches).toEqual(Array<boolean>(parts).fill(true))
})
