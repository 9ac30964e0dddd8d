import { expect, it } from 'vitest'
import { findJob } from '../../../src/coordinator/jobs.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const BYTES = 100_000_000
const LISTING = { sha256: 'a'.repeat(64), size: 100 }

/** How long a lease lasts whose task never ends, while its worker reports a download at this rate. */
function leaseMinutes(bytesPerSecond: number): number {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  net.addWorker('w', { taskMs: 1e9, slots: 1 })
  const record = simulatedJob(ID, { replicas: 1, taskTimeout: 60 })
  const app = { ...record.spec.app, assets: { model: { listing: LISTING, label: 'model', bytes: BYTES } } }
  net.submit({ ...record, spec: { ...record.spec, app } }, 1)
  net.quiet(5000)
  const attempt = findJob(net.coordinator, ID).chunks[0]?.attempts[0]
  expect(attempt?.state).toBe('RUNNING')
  let seconds = 0
  while (attempt?.state === 'RUNNING') {
    const downloads = { reports: [{ jobId: ID, id: LISTING.sha256, bytes: ++seconds * bytesPerSecond }] }
    net.onCoordinator({ kind: 'message', peer: 'w', message: { heartbeat: { live: [], sentAtMs: 0, downloads } } })
    net.quiet(1000)
  }
  return Math.round(seconds / 60)
}

it.each([
  ['after the timeout and the grace period if nothing arrives', 0, 4],
  ['that much after a download at 1.6 Mbit/s', 200_000, 12],
  ['when the slowest download would have, if bytes only trickle', 1, 70]
])('ends a lease %s', (_, bytesPerSecond, minutes) => {
  expect(leaseMinutes(bytesPerSecond)).toBe(minutes)
})
