import { createHash } from 'node:crypto'
import { setImmediate } from 'node:timers/promises'
import { afterAll, expect, it, onTestFinished, vi } from 'vitest'
import type { Attempt } from '../../src/coordinator/attempt.ts'
import { RevealInbox } from '../../src/coordinator/io/reveal-inbox.ts'
import { newChunk } from '../../src/coordinator/job-state.ts'
import { refToWire } from '../../src/protocol/codec.ts'
import { rest } from '../../src/util/time-slicing.ts'
import { Bench } from './support.ts'

// Test files share a module cache; keep the mock local to this one.
vi.hoisted(() => vi.resetModules())
afterAll(() => void vi.resetModules())

vi.mock('../../src/util/time-slicing.ts', async original => ({
  ...(await original<typeof import('../../src/util/time-slicing.ts')>()),
  rest: vi.fn()
}))

const JOB = 'j-aaaaaaaaaaaaaaaa'
const FILE = { path: 'a', size: 1, sha256: 'a'.repeat(64) }
const LEASE = { trusted: false, price: 1n, holdId: '', leasedAt: 0, ahead: 0, expiresAt: 1e12, network: '192.0.2.1' }

const listOf = (count: number, name: string): string =>
  JSON.stringify(Array.from({ length: count }, (_, i) => ({ ...FILE, path: `${name}${i}` })))

interface Pause {
  readonly ms: number
  /** Lists read by the end of the pause. */
  readonly read: number
}

interface RevealOptions {
  /** Declared size of the list. */
  readonly size?: number
  /** The key that is an own worker. If set, every other key is a separate host. */
  readonly own?: string
  /** Changes the leases during each pause. */
  readonly onRest?: (attempts: readonly Attempt[]) => void
}

/** Reveals this list from several keys of one host. Returns the coordinator's throttling pauses. */
async function pausesAfter(
  text: string,
  keys = ['w'],
  { size = Buffer.byteLength(text), onRest, own }: RevealOptions = {}
): Promise<readonly Pause[]> {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const job = await bench.job(JOB, 'RUNNING')
  const attempts = keys.map((worker, epoch): Attempt => {
    const reveal = { askedAt: 1, lost: 0 }
    const lease = own === undefined ? LEASE : { ...LEASE, network: undefined }
    return { ...lease, worker, epoch, state: 'COMMITTED', commitment: { hash: '', at: 1 }, reveal }
  })
  job.chunks[0] = { ...newChunk(0, FILE, 2), attempts }
  if (own !== undefined) bench.io.state.ownMachines.add(own)
  const list = Buffer.from(text)
  vi.spyOn(bench.io.reserve, 'admit').mockResolvedValue()
  let came = 0
  bench.fetch = async (peer, _, into) => {
    await into.put(list)
    if (peer === own) await vi.waitFor(() => expect(came).toBe(keys.length - 1))
    came++
  }
  const fileList = refToWire({ sha256: createHash('sha256').update(list).digest('hex'), size })
  const inbox = new RevealInbox(bench.io)
  const bytes = new Uint8Array(32)
  const open = vi.spyOn(bench.io.blobs, 'open')
  const rests: Pause[] = []
  vi.mocked(rest).mockImplementation(async ms => {
    await vi.waitFor(() => expect(came).toBe(keys.length))
    // Let pending work start.
    await setImmediate()
    rests.push({ ms, read: open.mock.calls.length })
    onRest?.(attempts)
  })
  for (const [epoch, peer] of keys.entries()) {
    const attempt = { jobId: JOB, chunk: 0, epoch }
    const reveal = { attempt, resultHash: bytes, nonce: bytes, exitCode: 0, files: [], attestation: bytes, fileList }
    inbox.receive({ peer, messages: [{ reveal }] })
  }
  const shown = () => bench.posted.filter(({ kind }) => kind !== 'reveal-coming')
  await vi.waitFor(() => expect(shown()).toHaveLength(keys.length))
  return rests
}

it('throttles a list with long paths like one with many files, even if malformed', async () => {
  const long = listOf(100, `${'\u0301'.repeat(63)}${'\u0316'.repeat(63)}/`.repeat(8))
  expect(await pausesAfter(listOf(1000, 'folder/'.repeat(10)))).toMatchObject([{ ms: 100 }])
  for (const text of [long, `${long}]`]) expect((await pausesAfter(text))[0]?.ms).toBeGreaterThan(100)
})

it('serializes the lists of one host even after its workers disconnect', async () => {
  const rests = await pausesAfter(listOf(10, 'out'), ['a', 'b', 'c', 'd'])
  expect(rests.map(({ read }) => read)).toEqual([1, 2, 3, 4])
})

it("bounds the disk space used by one host's queued lists", async () => {
  const keys = Array.from({ length: 100 }, (_, i) => `key${i}`)
  expect(await pausesAfter(listOf(10, 'out'), keys, { size: 64 * 2 ** 20 })).toHaveLength(16)
})

it('a list is not read once its lease has ended', async () => {
  const onRest = (attempts: readonly Attempt[]): void => attempts.forEach(it => (it.state = 'EXPIRED'))
  expect(await pausesAfter(listOf(10, 'out'), ['a', 'b', 'c', 'd'], { onRest })).toHaveLength(1)
})

it("reads an own worker's list while untrusted workers hold all their slots", async () => {
  const [first] = await pausesAfter(listOf(10, 'out'), ['a', 'b', 'c', 'd', 'e', 'f', 'own'], { own: 'own' })
  expect(first?.read).toBe(5)
})
