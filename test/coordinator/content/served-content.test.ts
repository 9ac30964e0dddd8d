import { expect, it, vi } from 'vitest'
import { InFlight } from '../../../src/coordinator/in-flight.ts'
import { contentOfLeases } from '../../../src/coordinator/io/content/served-content.ts'
import type { CoordinatorState } from '../../../src/coordinator/state.ts'

it('authorizes only leased content, without scanning the leases', () => {
  const inFlight = new InFlight()
  const [JOB, LEASES, SLOTS] = ['j-aaaaaaaaaaaaaaaa', 1000, 256]
  // Two chunks can share an input.
  for (let chunk = 0; chunk < LEASES; chunk++) inFlight.add(`${JOB}/${chunk}/1`, `input ${chunk >> 1}`, SLOTS, 0)
  const spec = { app: { hash: '', files: [{ path: 'main.py', size: 1, sha256: 'app' }] } }
  const job = { chunks: [], task: { ref: { sha256: 'task' } }, record: { spec } }
  const state = { workers: new Map([['w', { inFlight }]]), jobs: new Map([[JOB, job]]), ownMachines: new Set() }
  const mayFetch = contentOfLeases(state as unknown as CoordinatorState)
  const looks = vi.spyOn(inFlight, Symbol.iterator)
  inFlight.delete(`${JOB}/0/1`, SLOTS, 0)
  expect(['input 0', 'task', 'app', 'other'].map(sha256 => mayFetch('w', sha256))).toEqual([true, true, true, false])
  inFlight.delete(`${JOB}/1/1`, SLOTS, 0)
  expect([mayFetch('w', 'input 0'), mayFetch('another', 'input 1')]).toEqual([false, false])
  expect(looks).not.toHaveBeenCalled()
})
