import { expect, it } from 'vitest'
import { CommandScheduler } from '../../../src/commands/scheduler/scheduler.ts'
import { DemandEstimator } from '../../../src/coordinator/pools/demand.ts'
import type { CommandJobSpec } from '../../../src/model/command.ts'
import { commandDemand } from '../../../src/commands/scheduler/demand.ts'

const SIZE = { cores: 4, memoryMiB: 8000, gpus: 0 }
const OFFER = { name: 'node', slots: 4, memoryMiB: 8000, isSuspended: false }

function jobOf40(options: Partial<CommandJobSpec> = {}) {
  const spec = { name: 'map', cwd: '/', env: {}, ...options }
  const scheduler = new CommandScheduler(spec)
  scheduler.submit(Array.from({ length: 40 }, (_, seq) => ({ seq, argv: ['true'] })))
  return { scheduler, demand: () => [commandDemand('job', spec, scheduler)] }
}

it.each([
  [{}, 10],
  [{ cores: 2 }, 20],
  [{ cores: 16 }, 40],
  [{ memoryMiB: 2500 }, 14],
  [{ parallel: 6 }, 2],
  [{ delayMs: 1000 }, 1],
  [{ gpus: 1 }, 0]
])('40 commands with %o want %i workers of four cores', (options, wanted) => {
  expect(new DemandEstimator().estimate(jobOf40(options).demand(), [], SIZE).workersWanted).toBe(wanted)
})

it.each([{}, { parallel: 40 }])('counts a busy worker of the group, but not a desktop, with %o', options => {
  const { scheduler, demand } = jobOf40(options)
  for (const peer of ['pod', 'desktop']) scheduler.adoption.ready(scheduler.join(peer, OFFER, 0), 0, { isLocal: false })
  scheduler.plan(0, true)
  const scaling = new DemandEstimator().estimate(demand(), [{ peer: 'pod', isBusy: true }], SIZE)
  expect(scaling).toEqual({ workersWanted: 9, workersBusy: 1, workersConnected: 1, tasksWaiting: 32 })
})

it('wants no worker for a job that the group rejected, even after that worker has left', () => {
  const { scheduler, demand } = jobOf40()
  const estimator = new DemandEstimator()
  const machine = scheduler.join('pod', OFFER, 0)
  scheduler.adoption.refuse(machine, 'no shared file system', 0)
  expect(estimator.estimate(demand(), [{ peer: 'pod', isBusy: false }], SIZE).workersWanted).toBe(0)
  scheduler.adoption.leave(machine, 0)
  expect(estimator.estimate(demand(), [], SIZE).workersWanted).toBe(0)
})

it('stops replacing workers once the job has dropped all that it had', () => {
  const { scheduler, demand } = jobOf40()
  const estimator = new DemandEstimator()
  const machines = ['a', 'b'].map(peer => scheduler.join(peer, OFFER, 0))
  const workers = machines.map(({ peer }) => ({ peer, isBusy: false }))
  for (const machine of machines) scheduler.adoption.ready(machine, 0, { isLocal: false })
  for (const machine of machines) {
    expect(estimator.estimate(demand(), workers, SIZE).workersWanted).toBe(10)
    machine.dropped = 'it failed commands that the laptop completed'
  }
  expect(estimator.estimate(demand(), workers, SIZE).workersWanted).toBe(0)
  for (const machine of machines) scheduler.adoption.leave(machine, 0)
  expect(estimator.estimate(demand(), [], SIZE).workersWanted).toBe(0)
})
