import { expect, it } from 'vitest'
import { CommandScheduler } from '../../src/commands/scheduler/scheduler.ts'
import type { JobMachine } from '../../src/commands/scheduler/task.ts'
import type { CommandJobSpec } from '../../src/model/command.ts'
import type { Intent } from '../../src/protocol/commands.ts'

const HOUR_MS = 3_600_000
const EMPTY = { size: 0, data: '' }

/** Two commands run on the desktop, and the laptop is idle. */
function startJob(spec: Partial<CommandJobSpec> = {}) {
  const scheduler = new CommandScheduler({ name: 'test', cwd: '/', env: {}, ...spec })
  const join = (name: string): JobMachine => {
    const machine = scheduler.join(name, { name, slots: 2, memoryMiB: 1024, isSuspended: false }, 0)
    const holdings = { commands: [], slots: [], revoked: [], isIntact: false }
    scheduler.adoption.ready(machine, 0, { isLocal: name === 'laptop', holdings })
    return machine
  }
  const plan = (now = 0): string[] =>
    scheduler.plan(now, true).flatMap(effect => {
      if (effect.kind === 'deliver') return `${effect.result.failure?.code ?? 'done'} ${effect.result.seq}`
      if (effect.kind !== 'send') return []
      const { message, machine } = effect
      if (message.type === 'run') return `run ${message.assignment.command.seq} on ${machine.peer}`
      if (message.type === 'permit' && message.isTaken === true) return `taken ${message.seq}`
      return 'seq' in message ? `${message.type} ${message.seq}` : []
    })
  const desktop = join('desktop')
  scheduler.submit([1, 2].map(seq => ({ seq, argv: ['true'] })))
  plan()
  join('laptop')
  const ask = (seq: number, intent: Intent, run = 'first'): string[] => {
    scheduler.handle(desktop, { type: 'intent', seq, id: 'id', run, intent }, 0)
    return plan()
  }
  return { scheduler, desktop, plan, ask }
}

it.each([
  [2, 'run 1 on laptop'],
  [undefined, 'NOT_REPEATED 1']
])('waits longer for an unreachable command that has connected, with %s tries', (tries, outcome) => {
  const { scheduler, desktop, plan, ask } = startJob({ tries })
  expect(ask(1, { kind: 'outside' })).toEqual(['permit 1'])
  scheduler.adoption.leave(desktop, 1000)
  expect([plan(100_000), plan(200_000)]).toEqual([['run 2 on laptop'], [outcome]])
})

it('never copies a paused command that has connected', () => {
  const { desktop, plan, ask } = startJob()
  ask(1, { kind: 'outside' })
  desktop.offer = { ...desktop.offer, isSuspended: true, slots: 0 }
  expect([...plan(1000), ...plan(HOUR_MS)]).toEqual(['run 2 on laptop'])
})

it('stops a second run on the same worker before it connects, but answers the first one twice', () => {
  const { scheduler, desktop, plan, ask } = startJob()
  const answers = ['first', 'first', 'second'].flatMap(run => ask(1, { kind: 'outside' }, run))
  scheduler.returned(desktop, [1])
  expect([...answers, ...plan()]).toEqual(['permit 1', 'permit 1', 'cancel 1', 'NOT_REPEATED 1'])
})

it('passes a lock on only when the result of its holder is committed', () => {
  const { scheduler, desktop, plan, ask } = startJob()
  expect([1, 2].flatMap(seq => ask(seq, { kind: 'lock', path: '/a' }))).toEqual(['permit 1'])
  const times = { attempts: 1, startedAt: 0, wallMs: 1 }
  scheduler.result(
    desktop,
    { seq: 1, exitCode: 0, machine: '', slot: 1, stdout: EMPTY, stderr: EMPTY, changes: [], ...times },
    1
  )
  expect(plan()).toEqual(['done 1'])
  scheduler.acknowledge(1)
  expect(plan()).toEqual(['permit 2'])
})

it('gives a directory to one command, and makes the other wait only once it is removed', () => {
  const { scheduler, desktop, plan, ask } = startJob()
  const claim = { kind: 'claim', path: '/a' } as const
  expect([1, 2].flatMap(seq => ask(seq, claim))).toEqual(['permit 1', 'taken 2'])
  scheduler.handle(desktop, { type: 'unlocked', seq: 1, path: '/a', hasChanges: true }, 0)
  expect(ask(2, claim)).toEqual([])
  scheduler.returned(desktop, [1])
  expect(plan()).toContain('permit 2')
})

it('restarts one of two commands that wait for the locks of each other', () => {
  const { scheduler, desktop, plan, ask } = startJob()
  const answers = ['/a', '/b', '/b', '/a'].flatMap((path, i) => ask(1 + (i % 2), { kind: 'lock', path }))
  scheduler.returned(desktop, [2])
  expect([...answers, ...plan()]).toEqual(['permit 1', 'permit 2', 'cancel 2', 'permit 1', 'run 2 on laptop'])
})

it.each([
  ['a withheld file', { exitCode: 1, failure: { code: 'NEEDS_CALLER', message: '', remedy: '' } }],
  ['a file that a snapshot lacks', { exitCode: 0, missesFile: true }],
  ['a program that a snapshot lacks', { exitCode: 127 }]
] as const)('moves a command for %s only if it has not connected', (_, ending) => {
  const { scheduler, desktop, plan } = startJob()
  plan()
  const rest = { machine: '', slot: 1, stdout: EMPTY, stderr: EMPTY, changes: [], attempts: 1, startedAt: 0, wallMs: 1 }
  for (const seq of [1, 2]) scheduler.result(desktop, { ...rest, ...ending, seq, hasConnected: seq === 1 }, 1)
  expect(plan()).toEqual(['NOT_REPEATED 1', 'run 2 on laptop'])
})
