import { expect, it } from 'vitest'
import { newJob } from '../../../src/coordinator/jobs.ts'
import { newChunk } from '../../../src/coordinator/job-state.ts'
import { MINT, userAccount } from '../../../src/ledger/accounts.ts'
import type { BlobRef } from '../../../src/model/services.ts'
import { inputsOf, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

it('thousands of unschedulable jobs neither slow turns nor starve other users', () => {
  const network = new SimulatedNetwork(1, { unchecked: true })
  for (let i = 0; i < 50; i++) network.addWorker(`w${i}`, { taskMs: 100, slots: 1 })
  network.quiet(1000)
  const { jobs, unfinishedJobs, ledger } = network.coordinator
  const transfer = { kind: 'direct', debit: MINT, credit: userAccount('zoe'), amount: 10n ** 12n, ref: {} } as const
  ledger.apply({ key: 'zoe', at: 0, incarnation: 1, transfers: [transfer] })
  const [input] = inputsOf(1, 10)
  for (let i = 0; i < 2000; i++) {
    const record = simulatedJob(`j-${i}`, {}, 1000n, { device_requirements: { min_cpu: 4000 } })
    const job = newJob({ ...record, user: 'eve', state: 'RUNNING', chunkCount: 1 })
    job.chunks.push(newChunk(0, input as BlobRef, 1))
    jobs.set(record.id, job)
    unfinishedJobs.add(job)
  }
  const watched = jobs.get('j-1000')
  const record = watched?.record
  let lookups = 0
  Object.defineProperty(watched, 'record', {
    get: () => {
      lookups++
      return record
    }
  })
  network.submit({ ...simulatedJob('j-zoe', { replicas: 1 }), user: 'zoe' }, 10)
  network.quiet(5000)
  expect(jobs.get('j-zoe')?.record.state).toBe('COMPLETED')
  // About 3,400; 45,000 if every turn scanned all workers for each job.
  expect(lookups).toBeLessThan(12_000)
})
