import * as fc from 'fast-check'
import { expect, it, vi } from 'vitest'
import { JobMachine } from '../../src/commands/scheduler/task.ts'
import { CommandScheduler } from '../../src/commands/scheduler/scheduler.ts'
import type { CommandJobSpec, CommandResult } from '../../src/model/command.ts'

const OFFER = { slots: 2, memoryMiB: 1024, isSuspended: false }
const EMPTY = { size: 0, data: '' }

/** A scheduler with model workers. Each step is a millisecond unless the caller says otherwise. */
function simulate(
  spec: Partial<CommandJobSpec>,
  durations: readonly number[],
  fails = (_seq: number, _machine: JobMachine) => false
) {
  const scheduler = new CommandScheduler({ name: 'test', cwd: '/', env: {}, ...spec })
  const workers = new Map<JobMachine, { queue: number[]; running: Map<number, { seq: number; left: number }> }>()
  const [results, starts]: [CommandResult[], number[]] = [[], []]
  let now = 0
  const join = (name: string): JobMachine => {
    const machine = scheduler.join(name, { ...OFFER, name }, now)
    scheduler.adoption.ready(machine, now, { isLocal: name === 'local' })
    workers.set(machine, { queue: [], running: new Map() })
    return machine
  }
  const deliver = (): void => {
    for (const effect of scheduler.plan(now, true)) {
      if (effect.kind === 'deliver') results.push(effect.result)
      const worker = effect.kind === 'send' ? workers.get(effect.machine) : undefined
      if (effect.kind !== 'send' || worker === undefined) continue
      const { message, machine } = effect
      if (message.type === 'run') worker.queue.push(message.assignment.command.seq)
      if (message.type !== 'recall') continue
      scheduler.returned(
        machine,
        worker.queue.filter(seq => message.seqs.includes(seq))
      )
      worker.queue = worker.queue.filter(seq => !message.seqs.includes(seq))
    }
  }
  const step = (ms = 1): void => {
    now += ms
    deliver()
    for (const [machine, { queue, running }] of workers) {
      for (const slot of machine.revoked) if (!running.has(slot)) machine.revoked.delete(slot)
      if (machine.offer.isSuspended) continue
      for (const slot of machine.slots) {
        const seq = running.has(slot) ? undefined : queue.shift()
        if (seq === undefined) continue
        starts.push(seq)
        running.set(slot, { seq, left: durations[seq]! })
      }
      for (const [slot, run] of running) {
        if (--run.left > 0) continue
        running.delete(slot)
        const outcome = { exitCode: Number(fails(run.seq, machine)), stdout: EMPTY, stderr: EMPTY, changes: [] }
        scheduler.result(
          machine,
          { ...outcome, seq: run.seq, machine: machine.peer, slot, attempts: 1, startedAt: 0, wallMs: 0 },
          durations[run.seq]!
        )
      }
    }
  }
  scheduler.submit(durations.map((_, seq) => ({ seq, argv: ['true'] })))
  return {
    scheduler,
    results,
    starts,
    join,
    step,
    busySlots: () => [...workers.values()].flatMap(({ running }) => [...running.keys()]),
    pause: (machine: JobMachine, isSuspended: boolean) =>
      (machine.offer = { ...machine.offer, isSuspended, slots: isSuspended ? 0 : 2 }),
    leave: (machine: JobMachine) => workers.delete(machine) && scheduler.adoption.leave(machine, now),
    finish: (): number => {
      for (let steps = 0; scheduler.unfinished > 0 && steps < 10_000; steps++) step()
      deliver()
      return now
    }
  }
}

it('gives each command one result and each slot one command, whatever machines do', async () => {
  const spec = fc.record({ parallel: fc.integer({ min: 1, max: 9 }), inPlace: fc.boolean() }, { requiredKeys: [] })
  const durations = fc.array(fc.integer({ min: 1, max: 9 }), { maxLength: 60, size: 'max' })
  const events = fc.array(fc.tuple(fc.constantFrom('restart', 'pause', 'resume', 'wait', 'step'), fc.nat(2)), {
    maxLength: 40,
    size: 'max'
  })
  const property = fc.property(spec, durations, events, (spec, durations, events) => {
    const run = simulate(spec, durations, (seq, { peer }) => peer === 'broken' || seq % 7 === 0)
    const machines = ['local', 'other', 'broken'].map(run.join)
    for (const [event, index] of events) {
      const machine = machines[index]!
      if (event === 'pause' || event === 'resume') run.pause(machine, event === 'pause')
      if (event === 'restart') {
        run.leave(machine)
        machines[index] = run.join(machine.peer)
      }
      run.step(event === 'wait' ? 61_000 : 1)
      expect(new Set(run.busySlots()).size).toBe(run.busySlots().length)
      expect(Math.max(...run.busySlots())).toBeLessThanOrEqual(spec.parallel ?? 6)
    }
    for (const machine of machines) run.pause(machine, false)
    run.finish()
    expect(run.results.map(({ seq }) => seq).sort((a, b) => a - b)).toEqual([...durations.keys()])
    if (spec.inPlace === true) expect(new Set(run.starts).size).toBe(run.starts.length)
  })
  await fc.assert(property, { numRuns: 300 })
})

it('spreads slow commands that were queued behind quick ones over all slots', () => {
  const run = simulate({}, [...Array<number>(60).fill(1), ...Array<number>(8).fill(500)])
  for (const name of ['local', 'other']) run.join(name)
  expect(run.finish()).toBeLessThan(1100)
})

it('does not try a failed command again by itself', () => {
  const run = simulate({}, [1], () => true)
  for (const name of ['other', 'local']) run.join(name)
  run.finish()
  expect(run.results).toMatchObject([{ exitCode: 1, attempts: 1 }])
})

it("reports the failure on the caller's machine when the retry fails too", () => {
  const run = simulate({ tries: 2 }, [1], () => true)
  for (const name of ['other', 'local']) run.join(name)
  run.finish()
  expect(run.results).toMatchObject([{ machine: 'local', attempts: 2 }])
})

it('finishes on an idle machine what a paused one holds', () => {
  const run = simulate({}, [9])
  const [local] = ['local', 'other'].map(run.join)
  run.step()
  run.pause(local!, true)
  for (const ms of [1, 61_000]) run.step(ms)
  run.finish()
  expect(run.results).toMatchObject([{ machine: 'other' }])
})

it('lets running commands finish after a drain, and starts no other', () => {
  const run = simulate({}, Array<number>(9).fill(5))
  run.join('local')
  run.step()
  run.scheduler.drain()
  run.finish()
  expect(run.results.map(({ seq }) => seq)).toEqual([0, 1])
})

it("moves commands that another machine has not started to the caller's idle one", () => {
  const run = simulate({}, [1, 1, 1, 1])
  const [, other] = ['local', 'other'].map(run.join)
  // it keeps its slots and starts nothing, as during a slow transfer
  other!.offer = { ...other!.offer, isSuspended: true }
  run.finish()
  expect(run.results.map(({ machine }) => machine)).toEqual(Array(4).fill('local'))
})

function joinPool(run: ReturnType<typeof simulate>, size: number): JobMachine[] {
  return Array.from({ length: size }, (_, i) => run.join(i === 0 ? 'local' : `node${i}`))
}

it('keeps 1,000 machines busy between scans, on distinct slots', () => {
  const run = simulate({}, Array<number>(6000).fill(10))
  joinPool(run, 1000)
  run.step()
  expect(run.busySlots().sort((a, b) => a - b)).toEqual(Array.from({ length: 2000 }, (_, i) => i + 1))
  expect(run.finish()).toBeLessThan(40)
  expect(new Set(run.results.map(({ seq }) => seq)).size).toBe(6000)
})

it('examines no more machines per command in a larger pool', () => {
  const [few, many] = [50, 500].map(size => {
    const run = simulate({}, [])
    joinPool(run, size)
    run.step()
    const reads = vi.spyOn(JobMachine.prototype, 'idleSlots', 'get')
    for (let seq = 0; seq < 50; seq++) {
      run.scheduler.submit([{ seq, argv: ['true'] }])
      expect(run.scheduler.plan(2, true)).toMatchObject([{ message: { type: 'run' } }])
    }
    const count = reads.mock.calls.length
    reads.mockRestore()
    return count
  })
  expect(many).toBeLessThan(1.1 * few!)
})

it('gives each command one result while machines of a large pool fail, pause and leave', () => {
  const durations = Array.from({ length: 600 }, (_, seq) => 1 + (seq % 9))
  const run = simulate({ tries: 2 }, durations, (_, { peer }) => peer === 'node1')
  for (const [i, machine] of joinPool(run, 60).slice(40).entries()) {
    run.step(30)
    if (i % 2 === 0) run.leave(machine)
    else run.pause(machine, true)
  }
  for (const ms of [250, 61_000]) run.step(ms)
  run.finish()
  expect(run.results.map(({ seq }) => seq).sort((a, b) => a - b)).toEqual([...durations.keys()])
  expect(run.results.filter(({ exitCode }) => exitCode !== 0)).toEqual([])
})

it('keeps commands off a machine with less memory than they reserve, if another has enough', () => {
  const run = simulate({ memoryMiB: 2048 }, [5, 5, 5, 5])
  run.join('local')
  const large = run.join('other')
  large.offer = { ...large.offer, memoryMiB: 4096 }
  run.finish()
  expect(run.results.map(({ machine }) => machine)).toEqual(Array(4).fill('other'))
})
