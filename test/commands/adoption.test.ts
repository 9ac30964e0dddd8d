import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { MAX_AWAY_MS } from '../../src/commands/scheduler/absence.ts'
import { SECOND, simulateCommandJob } from '../simulation/commands/command-job.ts'

const specs = fc.record({ parallel: fc.integer({ min: 1, max: 6 }), inPlace: fc.boolean() }, { requiredKeys: [] })
const durations = fc.array(fc.integer({ min: 1, max: 9 }), { maxLength: 30, size: 'max' })
const faults = (...kinds: string[]) =>
  fc.array(fc.tuple(fc.constantFrom(...kinds), fc.nat(1)), { maxLength: 40, size: 'max' })

it('commits each command once through disconnections, kills and restarts, and leaves nothing on workers', async () => {
  const events = faults('cut', 'connect', 'kill', 'restart', 'step', 'minute', 'hour')
  const property = fc.property(specs, durations, events, (spec, seconds, events) => {
    const run = simulateCommandJob(spec, seconds)
    for (const [event, index] of events) {
      const worker = run.workers[index]!
      if (event === 'cut') run.disconnect(worker)
      if (event === 'connect') run.connect(worker)
      if (event === 'kill') run.kill(worker)
      if (event === 'restart') run.restartCoordinator()
      run.step({ minute: 60 * SECOND, hour: 3600 * SECOND }[event] ?? SECOND)
    }
    run.workers.forEach(run.connect)
    run.finish()
    expect([...run.committed.keys()].sort((a, b) => a - b)).toEqual([...seconds.keys()])
    expect(run.workers.flatMap(({ running, finished }) => [...running, ...finished.values()])).toEqual([])
    if (spec.inPlace === true) expect(new Set(run.starts).size).toBe(run.starts.length)
    else expect([...run.committed.values()].filter(({ exitCode }) => exitCode !== 0)).toEqual([])
  })
  await fc.assert(property, { numRuns: 200 })
})

it('repeats nothing after outages and restarts that are shorter than the commands', async () => {
  const long = fc.array(fc.integer({ min: 100, max: 140 }), { minLength: 1, maxLength: 12 })
  const property = fc.property(specs, long, faults('cut', 'restart'), (spec, seconds, events) => {
    const run = simulateCommandJob(spec, seconds)
    run.wait(60)
    for (const [event, index] of events.slice(0, 6)) {
      if (event === 'cut') run.disconnect(run.workers[index]!)
      else run.restartCoordinator()
      run.wait(80)
      run.workers.forEach(run.connect)
      run.wait(3)
    }
    run.finish()
    expect(run.starts.toSorted((a, b) => a - b)).toEqual([...seconds.keys()])
    expect(run.losses()).toBeUndefined()
  })
  await fc.assert(property, { numRuns: 30 })
})

it('starts a copy on an idle machine once the absence has lasted as long as a command, and counts the loss', () => {
  const run = simulateCommandJob({}, [100, 100, 100])
  run.wait(90)
  run.kill(run.workers[1]!)
  run.wait(95)
  expect(run.starts).toEqual([0, 1, 2])
  run.finish()
  expect(run.committed.get(2)).toMatchObject({ machine: 'local', attempts: 2 })
  expect(run.losses()).toMatchObject([{ machine: 'other', cause: 'WORKER_LOST', attempts: 1, ms: 90 * SECOND }])
})

it('stops the younger copy when a machine returns', () => {
  const run = simulateCommandJob({}, [10, 10, 500])
  const other = run.workers[1]!
  run.wait(20)
  run.disconnect(other)
  run.wait(30)
  run.connect(other)
  run.wait(2)
  expect(run.workers.map(({ running }) => running.length)).toEqual([0, 1])
  expect(run.losses()).toMatchObject([{ machine: 'local', cause: 'SUPERSEDED' }])
})

it('keeps the order of a sequential job while its machine is away', () => {
  const run = simulateCommandJob({ parallel: 1, lockstep: true }, [50, 50, 50])
  run.wait(20)
  run.kill(run.workers[0]!)
  run.finish()
  expect(run.starts).toEqual([0, 0, 1, 2])
})

it('fails an in-place command only when its machine has been away for 40 minutes', () => {
  const run = simulateCommandJob({ inPlace: true }, [9000], ['local'])
  run.step()
  run.disconnect(run.workers[0]!)
  run.step(MAX_AWAY_MS - SECOND)
  expect(run.committed.size).toBe(0)
  run.step()
  expect(run.committed.get(0)?.failure?.code).toBe('WORKER_LOST')
})
