import { expect, it } from 'vitest'
import { attemptsIn } from '../../../src/coordinator/attempt.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const CHUNKS = 8

it('aborting a job does not rewrite result lists with long file names', () => {
  let written = 0
  const network = new SimulatedNetwork(1, {
    onBatch: writes => (written = writes.reduce((sum, { value = '' }) => sum + value.length, 0))
  })
  // An escaped quote takes four characters in the mirror.
  const folders = `${'"'.repeat(250)}/`.repeat(4)
  const files = Array.from({ length: 20 }, (_, i) => ({ path: folders + i, size: 1, sha256: 'a'.repeat(64) }))
  network.addWorker('w', { taskMs: 10, slots: CHUNKS, sendsMs: 1e9, shows: () => files })
  const app = { determinism: 'self-checked', checker: 'app.wasm' } as const
  network.submit(simulatedJob(ID, { replicas: undefined }, 90_000_000_000n, app), CHUNKS)
  network.run(10_000, ({ chunks }) => chunks.every(chunk => attemptsIn(chunk, 'REVEALED').length > 0))
  expect(network.coordinator.jobs.get(ID)?.active.size).toBe(CHUNKS)
  network.onCoordinator({ kind: 'abort', jobId: ID })
  expect(written).toBeLessThan(JSON.stringify(files).length)
})
