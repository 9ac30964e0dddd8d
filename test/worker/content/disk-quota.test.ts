import { describe, expect, it } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import { boundsOf } from '../../../src/worker/leases.ts'
import { IDLE_CONDITIONS } from '../../../src/worker/owner/allowance.ts'
import { rulesOf } from '../../../src/worker/owner/settings.ts'
import { announceOf, Bench, JOB } from '../bench.ts'

describe("a worker's disk quota", () => {
  it('is not overcommitted to lease inputs', () => {
    const bench = new Bench()
    bench.meet()
    const inputBytes = 4000 * 1024 ** 2
    for (const chunk of [0, 1]) expect(bench.lease(chunk, 1n, inputBytes)?.decline).toBeUndefined()
    expect(bench.lease(2, 1n, inputBytes)?.decline?.reason).toMatchObject({
      code: 'BUSY',
      text: expect.stringContaining('not enough disk space') as string
    })
    bench.finish(0)
    expect(bench.lease(3, 1n, inputBytes)?.decline).toBeUndefined()
  })

  it.each([
    ['is not filled by the inputs of results that an untrusted peer never decides on', 1, 4],
    ['counts an input shared by many results once', 0, 20]
  ])('%s', (_, step, taken) => {
    const bench = new Bench()
    bench.meet(0, '', '8.8.8.8')
    for (let chunk = 0; chunk < 20; chunk++) {
      bench.lease(chunk, 1n, 3000 * 1024 ** 2, { inputHash: new Uint8Array(32).fill(chunk * step) })
      bench.finish(chunk)
    }
    expect(bench.state.attempts.size).toBe(taken)
  })

  it.each([
    ['no large input for a lease of an untrusted peer that waits', '8.8.8.8', 1024 ** 2, false],
    ['one that can have come inside of the lease', '8.8.8.8', LIMITS.inlineBytes, true],
    ["any for its owner's", undefined, 1024 ** 2, true]
  ])('keeps %s', (_, host, size, isKept) => {
    const bench = new Bench()
    bench.meet(0, '', host)
    // The second task does not fit beside the first.
    bench.say({ announce: announceOf(JOB, 2, 9000) })
    bench.lease(0, 1n)
    bench.lease(1, 1n, size, { inputHash: new Uint8Array(32).fill(0x11) })
    const needs = (): boolean => bench.state.attempts.isReferenced('1'.repeat(64), size)
    expect(needs()).toBe(isKept)
    bench.finish(0)
    expect(needs()).toBe(true)
  })

  it('bounds the results of a burst of leases', () => {
    const bench = new Bench()
    bench.meet(0, '', '8.8.8.8')
    for (let chunk = 0; chunk < 100; chunk++) expect(bench.lease(chunk, 1n)?.decline).toBeUndefined()
    const { diskMiB, outputBytes } = boundsOf(bench.state)
    let bytes = 0
    const running = () => [...bench.state.attempts.values()].find(({ state }) => state === 'RUNNING')
    for (let next = running(); next !== undefined; next = running()) {
      bench.finish(next.id.chunk, 1, 1, outputBytes)
      bytes += outputBytes
    }
    expect(bytes / 1024 ** 2).toBeLessThan(2 * diskMiB)
  })
})

describe.each(['wasm', 'docker'])('stalled downloads for %s', platform => {
  it.each([
    ['is evicted immediately when the disk quota is exhausted', 10, 0, ['own']],
    ['stays for the host that expects least when it is nearly used up', 9, 590_000, ['own', 'small']],
    ['is then evicted after ten minutes', 9, 600_000, ['own']],
    ['is kept while there is space', 8, 600_000, ['own', 'large', 'small']]
  ])('untrusted content %s', (_, gib, afterMs, left) => {
    const bench = new Bench()
    bench.state.offered = { ...bench.state.offered, platforms: [platform] }
    const usual = announceOf(JOB, 2)
    for (const [peer, host, mib] of [
      ['own', undefined, 3000],
      ['large', '192.0.2.1', 3000],
      ['small', '192.0.2.2', 2000]
    ] as const) {
      bench.peer = peer
      bench.meet(0, '', host)
      bench.say({ announce: { ...usual, requirements: usual.requirements && { ...usual.requirements, platform } } })
      expect(bench.lease(0, 1n, mib * 1024 ** 2)?.decline).toBeUndefined()
      bench.turn({ kind: 'content-wait', key: `${peer}/${JOB}/0/1`, wait: 'late' })
    }
    bench.now += afterMs
    const seen = { ...IDLE_CONDITIONS, diskBytes: gib * 1024 ** 3 }
    bench.turn({ kind: 'owner', news: { rules: rulesOf({ profile: 'always' }), seen } })
    expect([...bench.state.attempts.values()].map(({ coordinator }) => coordinator)).toEqual(left)
    expect(bench.state.cancelled.size).toBe(3 - left.length)
  })
})

describe('scratch space', () => {
  it('is reserved for running tasks while others queue', () => {
    const bench = new Bench()
    bench.meet()
    const running = () => [...bench.state.attempts.values()].filter(({ state }) => state === 'RUNNING').length
    bench.say({ announce: announceOf(JOB, 2, 4000) })
    for (const chunk of [0, 1, 2, 3]) expect(bench.lease(chunk, 1n)?.decline).toBeUndefined()
    expect(running()).toBe(2)
    bench.finish(0)
    expect(running()).toBe(2)
  })

  it('causes no head-of-line blocking of smaller tasks', () => {
    const bench = new Bench()
    const isRunning = (jobId: string): boolean =>
      [...bench.state.attempts.values()].some(({ id, state }) => id.jobId === jobId && state === 'RUNNING')
    bench.meet()
    bench.say({ announce: announceOf(JOB, 2, 9000) })
    for (const chunk of [0, 1]) bench.lease(chunk, 1n)
    for (const [peer, jobId, needed] of [
      ['c', 'j-bbbbbbbbbbbbbbbb', 500],
      ['d', 'j-cccccccccccccccc', 4000]
    ] as const) {
      bench.peer = peer
      if (peer !== 'c') bench.meet()
      bench.say({ announce: announceOf(jobId, 1, needed) })
      bench.lease(0, 1n, 1, { jobId })
      expect(isRunning(jobId)).toBe(true)
    }
    expect([...bench.state.attempts.values()].filter(({ state }) => state === 'RUNNING')).toHaveLength(3)
  })
})
