import { expect, it, onTestFinished } from 'vitest'
import { CoordinatorAccess } from '../../src/coordinator/access/coordinator-access.ts'
import { newJob } from '../../src/coordinator/jobs.ts'
import { newChunk } from '../../src/coordinator/job-state.ts'
import type { CoordinatorState, Incident } from '../../src/coordinator/state.ts'
import { newWorkerReputation } from '../../src/verification/worker-reputation.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import { Bench } from './support.ts'

const MANY = 50

async function openAccess(): Promise<{ state: CoordinatorState; access: CoordinatorAccess }> {
  const bench = await Bench.open()
  onTestFinished(async () => {
    await bench.close()
  })
  return { state: bench.io.state, access: new CoordinatorAccess(bench.io) }
}

it('scans the open jobs once for many job views', async () => {
  const { state, access } = await openAccess()
  let scanCount = 0
  Object.assign(state, {
    unfinishedJobs: new (class extends Set {
      override [Symbol.iterator]() {
        scanCount++
        return super[Symbol.iterator]()
      }
    })()
  })
  const offer = { slotsTotal: 1, validUntil: Infinity, platforms: ['wasm'], gpus: [], cores: 1, memoryMiB: 4096 }
  const worker = { peer: 'w', connected: true, inFlight: new Set(), offer: { ...offer, diskMiB: 4096 } }
  state.workers.set('w', worker as never)
  const begin = (id: string): void => {
    const job = newJob({ ...simulatedJob(id, { replicas: 1 }), state: 'RUNNING', chunkCount: 1 })
    job.chunks.push(newChunk(0, { sha256: '', size: 1 }, 1))
    job.durations.add(60_000)
    state.jobs.set(id, job)
    state.unfinishedJobs.add(job)
  }
  const ids = Array.from({ length: MANY }, (_, i) => `j-${i}`)
  ids.forEach(begin)
  const times = ids.map(id => access.jobs.get(id).etaMs ?? 0)
  expect(scanCount).toBe(1)
  expect(Math.max(...times)).toBeGreaterThan(Math.min(...times))
  begin('j-new')
  expect(access.jobs.get('j-new').etaMs).toBeGreaterThan(0)
  expect(scanCount).toBe(2)
})

it('scans the incidents once for many worker views', async () => {
  const { state, access } = await openAccess()
  let scanCount = 0
  for (let i = 0; i < MANY; i++) {
    const peer = `w${i}`
    state.reputations.set(peer, newWorkerReputation(peer))
    const incident = {
      evidence: {},
      get worker() {
        scanCount++
        return peer
      }
    }
    state.incidents.push(incident as unknown as Incident)
  }
  expect(access.workers().map(({ evidence }) => evidence)).toEqual(Array(MANY).fill(1))
  expect(scanCount).toBeLessThan(3 * MANY)
})
