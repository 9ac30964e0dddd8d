import { expect, it } from 'vitest'
import { chunksAt, type Job } from '../../../src/coordinator/job-state.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

/** Runs a job on workers that return several hundred results during one reference run. */
function outpaceAudits(kind: 'own' | 'allowlisted') {
  const peers = ['a', 'b', 'c', 'd']
  const net = new SimulatedNetwork(1, { unchecked: true, trusted: kind === 'own' ? [] : peers })
  for (const peer of peers) {
    if (kind === 'own') net.onCoordinator({ kind: 'own-machine', peer, isOwn: true })
    net.addWorker(peer, { taskMs: 10, slots: 4 })
  }
  net.submit(simulatedJob(ID, { replicas: undefined, estimate: 0.01 }), 1200)
  let backlog = 0
  net.run(120_000, job => {
    const open = chunksAt(job, job.active).filter(({ state, audit }) => state === 'ACTIVE' && audit === 'trusted')
    backlog = Math.max(backlog, open.length)
    return false
  })
  const { record } = net.coordinator.jobs.get(ID) as Job
  expect(record).toMatchObject({ state: 'COMPLETED', referenceRuns: record.checks.audits })
  return { backlog, audits: record.checks.audits }
}

it('bounds the open audits of own workers, and keeps auditing them', () => {
  const { backlog, audits } = outpaceAudits('own')
  expect(backlog).toBe(2)
  expect(audits).toBeGreaterThan(2)
})

it('lets the audits of allowlisted workers queue up', () => {
  expect(outpaceAudits('allowlisted').backlog).toBeGreaterThan(2)
})
