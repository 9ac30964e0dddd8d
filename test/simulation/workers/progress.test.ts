import { expect, it } from 'vitest'
import { onHeartbeat } from '../../../src/coordinator/scheduling/live-leases.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { workerStatus } from '../../../src/worker/reports.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it("tells a job's progress only to the workers that hold its leases", () => {
  const network = new SimulatedNetwork(1)
  network.addWorker('busy', { taskMs: 1000 })
  network.addWorker('other', { taskMs: 1000, platform: 'docker' })
  network.quiet(1000)
  const record = simulatedJob(ID, { replicas: 1 })
  network.submit(record, 200)
  network.run(600_000, () => record.verified >= 50)
  const jobsOf = (name: string) => workerStatus(network.worker(name), network.now).jobs
  expect(jobsOf('busy')).toMatchObject([{ job: ID, progress: { total: 200 } }])
  expect(jobsOf('busy')?.[0]?.progress?.done).toBeGreaterThan(20)
  expect(jobsOf('other')).toEqual([])

  const turn = new Turn(network.coordinator, network.now)
  const live = [...network.worker('busy').attempts.unfinished.values()].map(({ id }) => id)
  onHeartbeat(turn, 'other', { live, sentAtMs: 0 })
  expect(turn.sends.map(({ message }) => message.heartbeatAck?.progress)).toEqual([undefined])

  network.run(600_000)
  network.quiet(15_000)
  expect(jobsOf('busy')).toEqual([])
  expect(workerStatus(network.worker('busy'), network.now).total).toMatchObject({ accepted: 200, runMs: 200_000 })
})
