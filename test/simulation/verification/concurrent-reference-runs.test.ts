import { expect, it } from 'vitest'
import type { CoordinatorConfig } from '../../../src/coordinator/state.ts'
import { parseAttempt } from '../../../src/model/task.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

/** Submits jobs that run on the coordinator, one after the other, and counts the runs of each that have started. */
function runsOf(machine: Pick<CoordinatorConfig, 'cores' | 'memoryMiB'>, jobs: number, minCpu = 1): readonly number[] {
  const net = new SimulatedNetwork(1, { unchecked: true, longTaskMs: 3_600_000 })
  Object.assign(net.coordinator.config, machine)
  const ids = Array.from({ length: jobs }, (_, i) => `j-${String.fromCharCode(97 + i).repeat(16)}`)
  for (const id of ids) {
    const needs = { device_requirements: { min_cpu: minCpu, min_memory: 1 } }
    net.submit(simulatedJob(id, { trust: 'local', replicas: undefined }, undefined, needs), 20)
    net.quiet(1000)
  }
  const running = [...net.coordinator.referenceRuns].map(key => parseAttempt(key).jobId)
  return ids.map(id => running.filter(jobId => jobId === id).length)
}

it('makes as many reference runs as there are cores for', () => {
  expect([runsOf({ cores: 8 }, 1), runsOf({ cores: 8 }, 1, 3), runsOf({ cores: 2 }, 1, 4)]).toEqual([[8], [2], [1]])
})

it('starts a run for each of a few more jobs beside the long runs of one', () => {
  expect(runsOf({ cores: 4 }, 5)).toEqual([4, 1, 1, 1, 0])
})

it('keeps half of the memory for other jobs, and never promises more than there is', () => {
  expect(runsOf({ cores: 8, memoryMiB: 4096 }, 4)).toEqual([2, 1, 1, 0])
})
