import { createHash } from 'node:crypto'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { fetchResultFiles } from '../../../src/coordinator/io/result-files.ts'
import { collectContentGarbage } from '../../../src/coordinator/io/content/job-content.ts'
import { RevealInbox } from '../../../src/coordinator/io/reveal-inbox.ts'
import { newChunk } from '../../../src/coordinator/job-state.ts'
import { NightshiftError } from '../../../src/model/errors.ts'
import type { BlobRef } from '../../../src/model/services.ts'
import type { Message, Reveal } from '../../../src/protocol/control.ts'
import { DiskReserve, noSpace } from '../../../src/fs/disk-reserve.ts'
import { Bench } from '../support.ts'

const JOB = 'j-aaaaaaaaaaaaaaaa'
const CHUNKS = 20

describe('RevealInbox', () => {
  let bench: Bench
  let receiver: RevealInbox
  beforeEach(async () => {
    vi.spyOn(DiskReserve.prototype, 'waitForSpace').mockResolvedValue()
    bench = await Bench.open()
    receiver = new RevealInbox(bench.io)
    const job = await bench.job(JOB, 'RUNNING')
    for (let index = 0; index < CHUNKS; index++) {
      const chunk = newChunk(index, { sha256: 'a'.repeat(64), size: 1 }, 2)
      chunk.epoch = 1
      for (const [epoch, worker] of ['w1', 'w2'].entries()) {
        chunk.attempts = [
          ...chunk.attempts,
          {
            epoch,
            worker,
            trusted: false,
            price: 1n,
            holdId: '',
            leasedAt: 0,
            ahead: 0,
            state: 'COMMITTED',
            expiresAt: 1e12,
            commitment: { hash: '', at: 1 },
            reveal: { askedAt: 1, lost: 0 }
          }
        ]
      }
      job.chunks.push(chunk)
    }
  })

  afterEach(async () => {
    vi.restoreAllMocks()
    await bench.close()
  })

  const list = (index: number): Buffer =>
    Buffer.from(JSON.stringify([{ path: `out-${index}.bin`, size: 1, sha256: 'a'.repeat(64) }]))

  function reveal(worker: 'w1' | 'w2', chunk: number): Message {
    const content = list(chunk)
    return {
      reveal: {
        attempt: { jobId: JOB, chunk, epoch: worker === 'w1' ? 0 : 1 },
        resultHash: new Uint8Array(32),
        nonce: new Uint8Array(32).fill(1),
        exitCode: 0,
        files: [],
        attestation: new Uint8Array(64),
        fileList: {
          sha256: Uint8Array.from(createHash('sha256').update(content).digest()),
          size: content.length,
          inline: new Uint8Array()
        }
      }
    }
  }

  function receive(peer: string, ...messages: Message[]): void {
    receiver.receive({ peer, messages })
  }

  async function posted(kind: string, count: number): Promise<void> {
    await new Promise<void>(resolve => {
      bench.onPost = () => {
        if (bench.posted.filter(event => event.kind === kind).length >= count) resolve()
      }
      bench.onPost({ kind: 'tick' })
    })
  }

  it('fetches each list once, serially per worker and concurrently across workers', async () => {
    let now = 0
    const max = { w1: 0, all: 0 }
    const running = new Map<string, number>()
    const fetched: string[] = []
    bench.fetch = async (peer, ref, into) => {
      fetched.push(`${peer}/${ref.sha256}`)
      running.set(peer, (running.get(peer) ?? 0) + 1)
      max.w1 = Math.max(max.w1, running.get('w1') ?? 0)
      max.all = Math.max(max.all, ++now)
      await new Promise(resolve => {
        setImmediate(resolve)
      })
      const index =
        Array.from({ length: CHUNKS }, (_, i) => i).find(
          i => createHash('sha256').update(list(i)).digest('hex') === ref.sha256
        ) ?? -1
      await into.put(list(index))
      running.set(peer, (running.get(peer) ?? 1) - 1)
      now--
    }
    const burst = Array.from({ length: CHUNKS }, (_, chunk) => reveal('w1', chunk))
    receive('w1', ...burst, ...burst, ...burst)
    receive('w2', reveal('w2', 0))
    await posted('message', CHUNKS + 1)
    expect(max).toEqual({ w1: 1, all: 2 })
    expect(new Set(fetched).size).toBe(fetched.length)
    expect(bench.posted.filter(event => event.kind === 'reveal-coming')).toHaveLength(CHUNKS + 1)
    const shown = bench.posted.flatMap(event =>
      event.kind === 'message' ? (event.message.reveal?.files.map(file => file.path) ?? []) : []
    )
    expect(shown).toContain('out-19.bin')
  })

  it('bounds the total wait for a series of slow lists', async () => {
    let next = 0
    bench.fetch = async (_, __, into) => {
      bench.now += 50_000
      await into.put(list(next++))
    }
    const [began, burst] = [bench.now, Array.from({ length: CHUNKS }, (_, chunk) => reveal('w1', chunk))]
    receive('w1', ...burst)
    await posted('reveal-lost', CHUNKS - 2)
    expect(bench.now - began).toBeLessThan(120_000)
  })

  it('does not block a worker behind slow ones', async () => {
    const slow = ['s1', 's2', 's3', 's4', 's5']
    const chunk = bench.io.state.jobs.get(JOB)?.chunks[0] ?? expect.fail()
    const [first] = chunk.attempts
    if (first === undefined) expect.fail()
    chunk.attempts = [...chunk.attempts, ...slow.map((worker, i) => ({ ...first, worker, epoch: i + 2 }))]
    const held: (() => void)[] = []
    bench.fetch = async (peer, _, into) => {
      if (slow.includes(peer)) await new Promise<void>(resolve => held.push(resolve))
      await into.put(list(0))
    }
    for (const [i, worker] of slow.entries()) {
      const shown = reveal('w1', 0).reveal as Reveal
      receive(worker, { reveal: { ...shown, attempt: { jobId: JOB, chunk: 0, epoch: i + 2 } } })
    }
    receive('w1', reveal('w1', 0))
    await posted('message', 1)
    expect(held).toHaveLength(slow.length)
    for (const go of held) go()
    await posted('message', 1 + slow.length)
  })

  it('serializes and throttles the lists of one host', async () => {
    const long = Buffer.from(
      JSON.stringify(Array.from({ length: 5000 }, (_, i) => ({ path: `${i}`, size: 1, sha256: 'a'.repeat(64) })))
    )
    const fileList = {
      sha256: Uint8Array.from(createHash('sha256').update(long).digest()),
      size: long.length,
      inline: new Uint8Array()
    }
    bench.fetch = async (_, __, into) => {
      await into.put(long)
    }
    const began = performance.now()
    for (const attempt of bench.io.state.jobs.get(JOB)?.chunks[0]?.attempts ?? [])
      Object.assign(attempt, { network: '192.0.2.1' })
    for (const peer of ['w1', 'w2'] as const)
      receive(peer, { reveal: { ...(reveal(peer, 0).reveal as Reveal), fileList } })
    await posted('message', 2)
    expect(performance.now() - began).toBeGreaterThan(990)
  })

  it('retries after a connection failure and blames the worker for corrupt content', async () => {
    bench.fetch = () => Promise.reject(new NightshiftError('NS_E_UNREACHABLE', 'it fell silent'))
    receive('w1', reveal('w1', 3))
    await posted('reveal-lost', 1)
    expect(bench.posted).toContainEqual({
      kind: 'reveal-lost',
      peer: 'w1',
      attempt: { jobId: JOB, chunk: 3, epoch: 0 }
    })
    bench.fetch = () => Promise.reject(new NightshiftError('NS_E_BLOB_CORRUPT', 'it sent something else'))
    receive('w1', reveal('w1', 3))
    await posted('message', 1)
    const bad = bench.posted.find(event => event.kind === 'message')
    expect(bad?.kind === 'message' && bad.message.reveal?.nonce.every(byte => byte === 0)).toBe(true)
  })

  it('retries on a full disk without blaming the worker', async () => {
    const full = vi.spyOn(DiskReserve.prototype, 'admit').mockRejectedValue(noSpace('the coordinator'))
    bench.fetch = async (_, __, into) => {
      await into.put(list(3))
    }
    receive('w1', reveal('w1', 3))
    await vi.waitFor(() => {
      expect(bench.posted.map(({ kind }) => kind)).toEqual(['reveal-coming', 'reveal-lost'])
    })
    full.mockRestore()
  })

  it('waits for disk space for lists and result files, so workers lose no pay', async () => {
    let isFull = true
    const waiting: (() => void)[] = []
    vi.spyOn(DiskReserve.prototype, 'waitForSpace').mockImplementation(async () => {
      if (isFull) await new Promise<void>(resolve => waiting.push(resolve))
    })
    bench.fetch = async (_, __, into) => {
      if (isFull) throw noSpace('the coordinator')
      await into.put(list(3))
    }
    receive('w1', reveal('w1', 3))
    const sha256 = createHash('sha256').update(list(3)).digest('hex')
    const result = {
      jobId: JOB,
      chunk: 4,
      value: 'aa',
      files: [{ path: 'a', size: list(3).length, sha256 }],
      from: ['w1', 'w2']
    }
    const fetched = fetchResultFiles(bench.io, bench.io.blobs, result, new AbortController().signal)
    await vi.waitFor(() => {
      expect(waiting).toHaveLength(2)
    })
    expect(bench.posted.map(({ kind }) => kind)).toEqual(['reveal-coming'])
    isFull = false
    for (const goOn of waiting) goOn()
    await fetched
    expect(bench.posted).toContainEqual({
      kind: 'results-stored',
      jobId: JOB,
      chunk: 4,
      value: 'aa',
      stored: true,
      unavailableAt: []
    })
  })

  it('skips the fetch when the database has no space for the list', async () => {
    const { size = 0 } = reveal('w1', 3).reveal?.fileList ?? {}
    const full = vi.spyOn(DiskReserve.prototype, 'admit').mockImplementation(async bytes => {
      if (bytes > 10 * size) throw noSpace('the coordinator')
    })
    const fetch = vi.spyOn(bench, 'fetch')
    receive('w1', reveal('w1', 3))
    await posted('reveal-lost', 1)
    full.mockRestore()
    expect(fetch).not.toHaveBeenCalled()
  })

  it('accepts a reveal whose inline files do not fit on disk', async () => {
    const full = vi.spyOn(DiskReserve.prototype, 'admit').mockRejectedValue(noSpace('the coordinator'))
    const { fileList: _, ...plain } = reveal('w1', 3).reveal as Reveal
    const inline = Uint8Array.from(Buffer.from('done'))
    const content = { sha256: Uint8Array.from(createHash('sha256').update(inline).digest()), size: 4, inline }
    receive('w1', { reveal: { ...plain, files: [{ path: 'out.bin', content }] } })
    await vi.waitFor(() => expect(bench.posted.map(({ kind }) => kind)).toEqual(['reveal-coming', 'message']))
    full.mockRestore()
  })

  it('skips the fetch while disputed lists exhaust the memory budget', async () => {
    const fetched: string[] = []
    bench.fetch = async (peer, _, into) => {
      fetched.push(peer)
      await into.put(list(3))
    }
    const job = bench.io.state.jobs.get(JOB)
    if (job === undefined) throw new Error('the job is gone')
    const files = Array.from({ length: 100_000 }, () => ({ path: 'a', size: 0, sha256: 'a'.repeat(64) }))
    for (const chunk of job.chunks) {
      ;(job.active as Set<number>).add(chunk.index)
      for (const attempt of chunk.attempts)
        if (chunk.index !== 3) attempt.result = { value: attempt.worker, files, attestation: '' }
    }
    receive('w1', reveal('w1', 3))
    await posted('reveal-lost', 1)
    expect(fetched).toEqual([])
    ;(job.active as Set<number>).clear()
    receive('w1', reveal('w1', 3))
    await posted('message', 1)
    expect(fetched).toEqual(['w1'])
  })

  it.each(['fetched', 'in the message itself'])('counts path length against the memory budget (%s)', async way => {
    const job = bench.io.state.jobs.get(JOB) ?? expect.fail()
    const path = 'ā'.repeat(1024)
    const files = Array.from({ length: 8191 }, () => ({ path, size: 0, sha256: 'a'.repeat(64) }))
    for (const chunk of job.chunks) {
      ;(job.active as Set<number>).add(chunk.index)
      for (const attempt of chunk.attempts)
        if (chunk.index !== 3) attempt.result = { value: attempt.worker, files, attestation: '' }
    }
    const shown = reveal('w1', 3).reveal as Reveal
    const own = files
      .slice(0, 100)
      .map(file => ({ path: file.path, content: { sha256: new Uint8Array(32), size: 0, inline: new Uint8Array() } }))
    receive('w1', { reveal: way === 'fetched' ? shown : { ...shown, fileList: undefined, files: own } })
    await posted('reveal-lost', 1)
  })

  it('leaks neither the list nor a lock on a file that arrives after its job ended', async () => {
    const small = Buffer.from('a small result')
    const sha256 = createHash('sha256').update(small).digest()
    const whole: Message = {
      reveal: {
        ...(reveal('w1', 4).reveal as Reveal),
        fileList: undefined,
        files: [
          {
            path: 'out.txt',
            content: { sha256: Uint8Array.from(sha256), size: small.length, inline: Uint8Array.from(small) }
          }
        ]
      }
    }
    const ends = bench.io.state.jobs.get(JOB)
    bench.fetch = async (_, __, into) => {
      await into.put(list(3))
    }
    const put = vi.spyOn(bench.io.blobs, 'put')
    receive('w1', reveal('w1', 3))
    await posted('message', 1)
    expect(await bench.has((await put.mock.results[0]?.value) as BlobRef)).toBe(false)
    receive('w1', whole)
    await posted('message', 2)
    expect(await bench.io.blobs.has(sha256.toString('hex'))).toBe(true)
    await bench.io.blobs.delete(sha256.toString('hex'))
    if (ends === undefined) throw new Error('the job is gone')
    receive('w1', whole)
    ends.record.state = 'CANCELLED'
    await posted('message', 3)
    await collectContentGarbage(bench.io, new AbortController().signal)
    expect(await bench.io.blobs.has(sha256.toString('hex'))).toBe(false)
  })

  it('handles two workers revealing the same list', async () => {
    bench.fetch = async (peer, ref, into) => {
      await into.put(list(0), { expect: ref.sha256 })
      if (peer === 'w2')
        await vi.waitFor(() => {
          expect(bench.posted.filter(({ kind }) => kind === 'message')).toHaveLength(1)
        })
    }
    receive('w1', reveal('w1', 0))
    receive('w2', reveal('w2', 0))
    await posted('message', 2)
    expect(bench.posted.filter(({ kind }) => kind === 'reveal-lost')).toEqual([])
    await vi.waitFor(async () => {
      expect(await bench.io.blobs.has(createHash('sha256').update(list(0)).digest('hex'))).toBe(false)
    })
  })

  it.each(['comes', 'never comes'])('keeps an output whose hash is claimed for a list that %s', async way => {
    let output: BlobRef | undefined
    bench.fetch = async (_, __, into) => {
      // The output's job ends during the fetch.
      output = await bench.io.blobs.put(list(3))
      if (way !== 'comes') throw new NightshiftError('NS_E_UNREACHABLE', 'it fell silent')
      await into.put(list(3))
    }
    receive('w1', reveal('w1', 3))
    await posted(way === 'comes' ? 'message' : 'reveal-lost', 1)
    expect(await bench.has(output ?? expect.fail())).toBe(true)
  })

  it('does not read an existing blob claimed as a list with an understated size', async () => {
    const { sha256 } = await bench.io.blobs.put(Buffer.alloc(1_000_000))
    const open = vi.spyOn(bench.io.blobs, 'open')
    bench.fetch = async (_, ref, into) => {
      // Like the real fetch.
      if (!(await into.has(ref.sha256))) await into.put(Buffer.alloc(ref.size))
    }
    const fileList = { sha256: Uint8Array.fromHex(sha256), size: 10, inline: new Uint8Array() }
    receive('w1', { reveal: { ...(reveal('w1', 3).reveal as Reveal), fileList } })
    await posted('message', 1)
    expect(open).not.toHaveBeenCalled()
    expect(await bench.io.blobs.has(sha256)).toBe(true)
  })

  it.each(['is here', 'comes with them'])('rejects a file that understates the size of content that %s', async way => {
    const large = Buffer.alloc(1_000_000)
    const sha256 = createHash('sha256').update(large).digest('hex')
    if (way === 'is here') await bench.io.blobs.put(large)
    bench.fetch = async (_, __, into) => {
      await into.put(large)
    }
    const files = [large.length, 0].map(size => ({ path: `${size}`, size, sha256 }))
    await fetchResultFiles(
      bench.io,
      bench.io.blobs,
      { jobId: JOB, chunk: 4, value: '', files, from: ['w1'] },
      new AbortController().signal
    )
    expect(bench.posted).toMatchObject([{ kind: 'results-stored', stored: false, unavailableAt: ['w1'] }])
  })

  it('keeps no inline files if one has a wrong hash', async () => {
    const known = await bench.io.blobs.put(Buffer.from('known'))
    const texts = Array.from({ length: 30 }, (_, i) => `file ${i}`)
    const hashes = texts.map(text => createHash('sha256').update(text).digest('hex'))
    const files = ['false', ...texts].map((path, i) => ({
      path,
      content: {
        sha256: Uint8Array.fromHex(hashes[i - 1] ?? known.sha256),
        size: path.length,
        inline: Uint8Array.from(Buffer.from(path))
      }
    }))
    receive('w1', { reveal: { ...(reveal('w1', 3).reveal as Reveal), fileList: undefined, files } })
    await posted('message', 1)
    bench.now += 3_600_000
    await collectContentGarbage(bench.io, new AbortController().signal)
    for (const sha256 of hashes) expect(await bench.io.blobs.has(sha256)).toBe(false)
  })

  it('ignores unsolicited reveals', () => {
    receive('w2', reveal('w1', 3))
    expect(bench.posted).toEqual([])
  })
})
