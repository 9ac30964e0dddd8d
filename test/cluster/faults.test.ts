import { describe, expect, it } from 'vitest'
import { faultyWorker, type WorkerFaults } from '../../src/cluster/chaos/faults.ts'
import { resultHash } from '../../src/model/files.ts'
import { openBlobStore } from '../../src/storage/blob-store.ts'
import type { TaskResult } from '../../src/worker/state.ts'
import { folder } from '../support/folder.ts'

const USAGE = { wallMs: 1, cpuMs: 1, peakMemoryBytes: 1, outputBytes: 1 }
const signal = new AbortController().signal

describe('a faulty worker of a test cluster', () => {
  async function results(
    options: WorkerFaults,
    count: number,
    fractions: readonly number[] = [0]
  ): Promise<{ readonly honest: string; readonly results: readonly TaskResult[] }> {
    const blobs = await openBlobStore(await folder())
    try {
      const file = { path: 'out', ...(await blobs.put(Buffer.from('right'))) }
      const honest: TaskResult = {
        ok: true,
        value: resultHash({ exitCode: 0, files: [file] }),
        files: [file],
        ran: { appHash: '', paramsHash: '' },
        usage: USAGE,
        nonce: '00'
      }
      let next = 0
      const random = {
        bytes: (length: number) => new Uint8Array(length),
        fraction: () => fractions[next++ % fractions.length] ?? 0
      }
      const { changeResult } = faultyWorker(options, random, 1)
      const made: TaskResult[] = []
      for (let i = 0; i < count; i++) made.push((await changeResult?.(honest, blobs, signal)) ?? honest)
      return { honest: honest.value, results: made }
    } finally {
      await blobs.close()
    }
  }

  const values = (all: readonly TaskResult[]): readonly (string | undefined)[] =>
    all.map(result => (result.ok ? result.value : undefined))

  it('is honest by default', async () => {
    const { honest, results: all } = await results({}, 3)
    expect(values(all)).toEqual([honest, honest, honest])
  })

  it('returns wrong results always, or alternately after an honest period', async () => {
    const attacker = await results({ lie: true }, 2)
    for (const value of values(attacker.results)) expect(value).not.toBe(attacker.honest)
    const onOff = await results({ onOff: 3 }, 8)
    expect(values(onOff.results).map(value => value === onOff.honest)).toEqual([
      true,
      true,
      true,
      false,
      true,
      false,
      true,
      false
    ])
  })

  it('fails its share of tasks, in more than one way', async () => {
    const { honest, results: all } = await results({ flaky: 0.5 }, 3, [0.9, 0.1, 0.5, 0.1, 0.9])
    expect(values(all)).toEqual([honest, undefined, undefined])
    expect(all.map(result => (result.ok ? 'ok' : result.failureClass))).toEqual(['ok', 'node', 'app'])
  })

  it('withholds only reveals when secretive', () => {
    const says = (options: WorkerFaults, message: object): boolean =>
      faultyWorker(options, { bytes: () => new Uint8Array(), fraction: () => 0 }, 1).maySend?.(message) ?? true
    expect([
      says({}, { reveal: {} }),
      says({ secretive: true }, { reveal: {} }),
      says({ secretive: true }, { commit: {} })
    ]).toEqual([true, false, true])
  })
})
