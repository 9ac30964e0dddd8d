import { createHash } from 'node:crypto'
import { mkdtemp, open, readFile, rm, utimes, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { crc32, gzipSync } from 'node:zlib'
import { afterAll, afterEach, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { findCoordinator } from '../../src/sdk/client/connect.ts'
import { serveCoordinator, type ServedCoordinator } from '../../src/api/coordinator.ts'
import { checkReceiptFile } from '../../src/sdk/receipts/check.ts'
import { EffectRunner } from '../../src/coordinator/io/effect-runner.ts'
import * as scanning from '../../src/coordinator/io/scan-input.ts'
import { resultHash } from '../../src/model/files.ts'
import { BorrowedContent } from '../../src/node/borrowed-content.ts'
import { startWorker } from '../../src/node/worker-node.ts'
import type { WorkerNode } from '../../src/node/worker-handle.ts'
import { peerVerifier } from '../../src/protocol/signing.ts'
import { createLogger } from '../../src/util/logger.ts'
import { lightPartitioner, sourceOf } from '../data/engines/support.ts'
import { nightshift } from '../support/command.ts'
import { FULL } from '../support/full.ts'
import { Api, ended } from '../support/nodes.ts'
import { pushPython } from '../support/push.ts'

const DESCRIBE = `
import os, zlib
data = open(os.path.join(os.environ['TASK_DIR'], 'data.bin'), 'rb').read()
with open(os.path.join(os.environ['TASK_RESULTS_DIR'], 'out.txt'), 'w') as out:
    out.write('%s %d\\n' % (os.environ['CHUNK_COUNT'], zlib.crc32(data)))
`
const HEADER = 'id,note,amount\n'
const ROWS_PER_CHUNK = 4500
const BODIES = [0, 1, 2, 3].map(chunk =>
  Array.from({ length: ROWS_PER_CHUNK }, (_, i) => `${i},"two\nlines ${'x'.repeat(1000)}",${chunk}\n`).join('')
)
const CHUNKS = BODIES.map(body => HEADER + body)
const TABLE = Buffer.from(`Sales report\n\n${HEADER}${BODIES.join('')}`)
const MTIME = 1_000_000_000
const WAIT_MS = 120_000
const ZEROS = '0'.repeat(64)
const NODE = { listen: ['/ip4/127.0.0.1/tcp/0'], mdns: false, profile: 'local' as const, log: createLogger('silent') }

const sha256 = (data: string | Buffer): string => createHash('sha256').update(data).digest('hex')

let dir: string
let input: string
let coordinator: ServedCoordinator
let worker: WorkerNode
let api: Api
let app: string
let resume = (): void => undefined

async function start(): Promise<void> {
  const dataDir = join(dir, 'coordinator')
  coordinator = await serveCoordinator({
    ...NODE,
    dataDir,
    peers: [],
    apiPort: 0,
    openingBalance: '1000',
    trusted: [],
    admit: 'anyone'
  })
  api = await Api.of(dataDir)
}

beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  input = join(dir, 'table.csv')
  await start()
  worker = await startWorker({
    ...NODE,
    dataDir: join(dir, 'worker'),
    peers: coordinator.addresses,
    slots: 1,
    allowProcessIsolation: true,
    beside: [{ peer: coordinator.peerId, dataDir: join(dir, 'coordinator') }]
  })
  await coordinator.addOwnWorker(worker.peerId)
  app = await pushPython(api, 'app', DESCRIBE)
})
afterEach(() => resume())
afterAll(async () => {
  await worker.close({ drain: false })
  await coordinator.close()
  await rm(dir, { recursive: true, force: true })
})

async function submit(
  content: Buffer,
  trust: 'private' | 'local' = 'private',
  partitioner = 'rows',
  cut: Record<string, unknown> = { count: ROWS_PER_CHUNK }
): Promise<string> {
  await rm(input, { force: true })
  await writeFile(input, content)
  await utimes(input, MTIME, MTIME)
  const client = await findCoordinator(join(dir, 'coordinator'))
  const params = { partitioner: cut }
  return (await client.run({ app, partitioner, assembler: 'concat', params, input, config: { trust } })).id
}

/** Runs a job until two of its four chunks are done, while the read of the third waits for `resume`. */
async function runHalf(trust?: 'local'): Promise<string> {
  const read = Reflect.get(BorrowedContent.prototype, 'open')
  const spy = vi.spyOn(BorrowedContent.prototype, 'open')
  const resumed = new Promise<void>(resolve => (resume = resolve)).then(() => spy.mockRestore())
  spy.mockImplementation(async function* (this: BorrowedContent, key, range) {
    if ((range?.start ?? 0) > 0.4 * TABLE.length) await resumed
    yield* read.call(this, key, range)
  })
  const id = await submit(TABLE, trust)
  const job = await api.waitFor(
    id,
    (job: { state: string; chunks: { done: number } }) => ended(job) || job.chunks.done === 2,
    WAIT_MS
  )
  expect(job).toMatchObject({ state: 'RUNNING', chunks: { total: 4, done: 2, active: 0 } })
  return id
}

/** The input hashes in a job's receipt, which must verify. */
async function receiptHashes(id: string): Promise<{ readonly source: string; readonly chunks: readonly string[] }> {
  const path = join(dir, 'receipt.json')
  const client = await findCoordinator(join(dir, 'coordinator'))
  await writeFile(path, await client.stream(`/v1/computing/jobs/${id}/receipt`))
  const { recipe, problems } = await checkReceiptFile(path, { verify: peerVerifier() })
  const chunks = (await readFile(path, 'utf8')).match(/(?<="inputHash":")\w+/g) ?? []
  expect(problems.named).toEqual([])
  return { source: JSON.parse(recipe).source.sha256, chunks }
}

async function expectCompleted(
  id: string,
  content: Buffer = TABLE,
  chunks: readonly (string | Buffer)[] = CHUNKS
): Promise<void> {
  expect(await api.waitFor(id, ended, WAIT_MS)).toMatchObject({ state: 'COMPLETED' })
  const [output] = await api.outputs(id)
  expect(await api.call('GET', `/v1/computing/content/${output?.sha256}`)).toBe(
    chunks.map(chunk => `${chunks.length} ${crc32(chunk)}\n`).join('')
  )
  const files = [{ path: 'table.csv', size: content.length, sha256: sha256(content) }]
  expect(await receiptHashes(id)).toEqual({ source: resultHash({ exitCode: 0, files }), chunks: chunks.map(sha256) })
}

async function overwrite(position: number, text: string, mtime = MTIME): Promise<void> {
  const file = await open(input, 'r+')
  await file.write(text, position)
  await file.close()
  await utimes(input, mtime, mtime)
}

it('runs chunks before the rest is read, and the receipt names the bytes that they had', async () => {
  const id = await runHalf()
  await overwrite(500, 'y')
  resume()
  await expectCompleted(id)
})

it.each([MTIME + 1, MTIME])(
  'fails when an unread part changes (mtime %d), and resumes once it is restored',
  async mtime => {
    const id = await runHalf()
    await overwrite(TABLE.length - 500, 'y', mtime)
    resume()
    expect(await api.waitFor(id, ended, WAIT_MS)).toMatchObject({
      state: 'FAILED',
      error: { code: 'NS_E_INPUT_UNREADABLE' }
    })
    await overwrite(TABLE.length - 500, 'x')
    await api.call('POST', `/v1/computing/jobs/${id}/retry`, {})
    await expectCompleted(id)
  }
)

it('lists every chunk in the receipt of a job that is aborted half-way', async () => {
  const id = await runHalf()
  await (await findCoordinator(join(dir, 'coordinator'))).jobs.abort(id)
  expect(await receiptHashes(id)).toEqual({ source: ZEROS, chunks: [...CHUNKS.slice(0, 2).map(sha256), ZEROS, ZEROS] })
})

it('hashes and streams an input that a scan cannot cut', async () => {
  const compressed = gzipSync(TABLE, { level: 0 })
  await expectCompleted(await submit(compressed), compressed)
})

const PLAIN = HEADER + BODIES.join('').replaceAll('two', 'twö')
const FORMS = {
  'BOM and CRLF': () => Buffer.from(`\uFEFF${PLAIN.replaceAll('\n', '\r\n').trimEnd()}`),
  'UTF-16': () => Buffer.from(`\uFEFF${PLAIN}`, 'utf16le'),
  'a title and CR': () => Buffer.from(`\uFEFFSales report\n\n${PLAIN}\n\n`.replaceAll('\n', '\r')),
  'a separator hint': () => Buffer.from(`\uFEFFsep=,\r\n${PLAIN}`)
}
const CUTS = { rows: { size: 10e6 }, lines: { count: 20_001, header: true }, bytes: { size: 10e6 + 1 } }
const CASES = Object.entries(FORMS).flatMap(([form, make]) =>
  Object.entries(CUTS).map(([name, cut]) => ({ form, make, name, cut }))
)

it.each(FULL ? CASES : CASES.slice(1, 3))(
  'plans and cuts a large file with $form by $name as the streamed partitioner does',
  async ({ form, make, name, cut }) => {
    const content = make()
    const params = { ...cut, ...(name === 'rows' && { format: 'csv' }) }
    const source = sourceOf({ 'table.csv': content }, 2 ** 16)
    const chunks: Buffer[] = []
    for await (const chunk of lightPartitioner(name).partition(source, params, new AbortController()))
      chunks.push(await buffer(chunk))
    const scan = vi.spyOn(scanning, 'scanInput')
    onTestFinished(() => scan.mockRestore())
    await expectCompleted(await submit(content, 'private', name, params), content, chunks)
    const plan = await nightshift(
      ...['job', 'plan', '--data', join(dir, 'coordinator'), '--output', 'json', '--app', app, '--input', input],
      ...['--partitioner', name, '--trust', 'private'],
      ...Object.entries(params).flatMap(([key, value]) => ['--param', `partitioner.${key}=${value}`])
    )
    const inputBytes = Math.ceil(Buffer.concat(chunks).length / chunks.length)
    expect(plan).toMatchObject({ code: 0 })
    expect(JSON.parse(plan.stdout).chunks).toMatchObject({ count: chunks.length, inputBytes, exact: true })
    const isScanned = form !== 'UTF-16' || name === 'bytes'
    expect(scan.mock.settledResults.map(({ value }) => value !== undefined)).toEqual([isScanned, isScanned])
  }
)

it('resumes after a restart half-way, with the input file deleted', async () => {
  const id = await runHalf('local')
  await rm(input)
  // Resume the read only after the shutdown has aborted its step.
  const close = Reflect.get(EffectRunner.prototype, 'close')
  vi.spyOn(EffectRunner.prototype, 'close').mockImplementationOnce(async function (this: EffectRunner) {
    const closed = close.call(this)
    resume()
    await closed
  })
  await coordinator.close()
  await start()
  await expectCompleted(id)
})
