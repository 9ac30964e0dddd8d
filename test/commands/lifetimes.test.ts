import { expect, it } from 'vitest'
import { CommandScheduler } from '../../src/commands/scheduler/scheduler.ts'
import { commandDemand } from '../../src/commands/scheduler/demand.ts'

const EMPTY = { size: 0, data: '' }
const SUCCESS = { exitCode: 0, stdout: EMPTY, stderr: EMPTY, changes: [], machine: '', slot: 1, attempts: 1 }

function twoCommands(parallel?: number) {
  const scheduler = new CommandScheduler({ name: 'test', cwd: '/', env: {}, parallel })
  scheduler.submit([1, 2].map(seq => ({ seq, argv: ['true'] })))
  const join = (now: number, freeUntil: number) => {
    const name = `until-${freeUntil}`
    const machine = scheduler.join(name, { name, slots: 1, memoryMiB: 1024, isSuspended: false, freeUntil }, now)
    scheduler.adoption.ready(machine, 0, { isLocal: false })
    scheduler.plan(now, true)
    return machine
  }
  return { scheduler, join }
}

it('moves the slot of a worker that could not finish another command', () => {
  const { scheduler, join } = twoCommands(1)
  const first = join(0, 100_000)
  scheduler.result(first, { ...SUCCESS, seq: 1, startedAt: 0, wallMs: 60_000 }, 60_000)
  scheduler.plan(60_000, true)
  expect(first.assigned.size).toBe(0)
  first.revoked.clear()
  expect([...join(60_000, 160_000).assigned.keys()]).toEqual([2])
})

it('retries a command that was cut off only with more time, and runs the others meanwhile', () => {
  const { scheduler, join } = twoCommands()
  const first = join(0, 100_000)
  first.recordCutOff(1, 100_000)
  scheduler.adoption.leave(first, 100_000)
  const second = join(100_000, 200_000)
  expect([...second.assigned.keys()]).toEqual([2])
  scheduler.result(second, { ...SUCCESS, seq: 2, startedAt: 0, wallMs: 1000 }, 1000)
  scheduler.plan(101_000, true)
  expect(second.expiring).toContain('--lifetime')
  expect([...join(101_000, 400_000).assigned.keys()]).toEqual([1])
})

it('oversubscribes only permanent workers, and asks pools for the rest', () => {
  const spec = { name: 'test', cwd: '/', env: {}, parallel: 200, cores: 2 }
  const scheduler = new CommandScheduler(spec)
  scheduler.submit(Array.from({ length: 300 }, (_, i) => ({ seq: i + 1, argv: ['true'] })))
  const startedOn = (name: string, isEphemeral: boolean): number => {
    const machine = scheduler.join(name, { name, slots: 8, memoryMiB: 1024, isSuspended: false, isEphemeral }, 0)
    scheduler.adoption.ready(machine, 0, { isLocal: false })
    scheduler.plan(0, true)
    return machine.assigned.size
  }
  expect([startedOn('first', true), startedOn('second', true)]).toEqual([4, 4])
  expect(commandDemand('job', spec, scheduler).waiting).toBe(192)
  expect(startedOn('desktop', false)).toBe(192)
})
