import { CommandScheduler } from '../../../src/commands/scheduler/scheduler.ts'
import type { JobMachine } from '../../../src/commands/scheduler/task.ts'
import type { CommandJobSpec, CommandResult } from '../../../src/model/command.ts'
import type { SchedulingMessage } from '../../../src/protocol/commands.ts'
import { must } from '../world/violation.ts'

const OFFER = { slots: 2, memoryMiB: 1024, isSuspended: false }
const EMPTY = { size: 0, data: '' }
export const SECOND = 1000

interface Run {
  readonly seq: number
  readonly attempt: number
  ranMs: number
}

/** A worker that goes on without its connection. */
class ModelWorker {
  machine: JobMachine | undefined
  isIntact = true
  queue: Run[] = []
  readonly slots = new Map<number, { run?: Run | undefined; isRevoked: boolean }>()
  readonly finished = new Map<number, Run>()
  readonly unclaimed = new Set<number>()
  readonly name: string

  constructor(name: string) {
    this.name = name
  }

  get running(): Run[] {
    return [...this.slots.values()].flatMap(({ run }) => run ?? [])
  }

  stop(seq: number): boolean {
    const slot = [...this.slots.values()].find(({ run }) => run?.seq === seq)
    if (slot !== undefined) slot.run = undefined
    return slot !== undefined
  }
}

/** A resumable job with its client, which commits each result one step before it acknowledges it. */
export function simulateCommandJob(
  given: Partial<CommandJobSpec>,
  seconds: readonly number[],
  names = ['local', 'other'],
  trace: (line: string) => void = () => undefined
) {
  const spec = { name: 'test', cwd: '/', env: {}, ...given }
  const workers = names.map(name => new ModelWorker(name))
  const committed = new Map<number, CommandResult>()
  const starts: number[] = []
  /** what the coordinator's log of in-place starts holds */
  const sentTo = new Map<number, string>()
  let unacknowledged: number[] = []
  let scheduler = new CommandScheduler(spec)
  let now = 0
  const held = ({ seq, attempt, ranMs }: Run, isFinished: boolean) => ({
    seq,
    attempt,
    ranMs,
    unsavedMs: ranMs,
    digest: 'same',
    isFinished
  })
  const submit = (): void => {
    const left = [...seconds.keys()].filter(seq => !committed.has(seq))
    scheduler.submit(
      left.map(seq => ({ seq, argv: ['true'], digest: 'same' })),
      now
    )
    scheduler.close()
  }
  const report = ({ machine, name }: ModelWorker, { seq, attempt, ranMs }: Run): void => {
    const outcome = { exitCode: 0, stdout: EMPTY, stderr: EMPTY, changes: [], slot: 1, startedAt: 0, wallMs: ranMs }
    scheduler.result(machine!, { ...outcome, seq, machine: name, attempts: attempt }, ranMs, now)
  }
  const handle = (worker: ModelWorker, message: SchedulingMessage): void => {
    trace(`${now} to ${worker.name}: ${JSON.stringify(message)}`)
    const giveBack = (seqs: readonly number[]): void => {
      const queued = worker.queue.filter(({ seq }) => seqs.includes(seq)).map(({ seq }) => seq)
      worker.queue = worker.queue.filter(({ seq }) => !seqs.includes(seq))
      scheduler.returned(worker.machine!, queued)
    }
    if (message.type === 'grant') worker.slots.set(message.slot, { isRevoked: false })
    else if (message.type === 'revoke') worker.slots.get(message.slot)!.isRevoked = true
    else if (message.type === 'run') {
      const { command, attempt } = message.assignment
      worker.queue.push({ seq: command.seq, attempt, ranMs: 0 })
      sentTo.set(command.seq, worker.name)
    } else if (message.type === 'recall') giveBack(message.seqs)
    else if (message.type === 'cancel') {
      if (worker.stop(message.seq)) scheduler.returned(worker.machine!, [message.seq])
      else giveBack([message.seq])
    } else if (message.type === 'adopt' || message.type === 'forget')
      for (const seq of message.seqs) {
        const wasUnclaimed = worker.unclaimed.delete(seq)
        const run = worker.finished.get(seq)
        if (message.type === 'forget') worker.finished.delete(seq)
        if (message.type === 'forget' && wasUnclaimed) worker.stop(seq)
        if (message.type === 'adopt' && run !== undefined) report(worker, run)
      }
  }
  const connect = (worker: ModelWorker): void => {
    if (worker.machine !== undefined) return
    const slots = (isRevoked: boolean) =>
      [...worker.slots].flatMap(([n, slot]) => (slot.isRevoked === isRevoked ? n : []))
    const commands = [
      ...worker.running.map(run => held(run, false)),
      ...[...worker.finished.values()].map(run => held(run, true))
    ]
    const holdings = { commands, slots: slots(false), revoked: slots(true), isIntact: worker.isIntact }
    worker.machine = scheduler.join(worker.name, { ...OFFER, name: worker.name }, now)
    scheduler.adoption.ready(worker.machine, now, { isLocal: worker.name === 'local', holdings })
    worker.isIntact = true
  }
  const disconnect = (worker: ModelWorker): void => {
    if (worker.machine !== undefined) scheduler.adoption.leave(worker.machine, now)
    worker.machine = undefined
    worker.queue = []
    for (const { seq } of worker.running) worker.unclaimed.add(seq)
  }
  const step = (ms = SECOND): void => {
    now += ms
    for (const seq of unacknowledged.splice(0)) scheduler.acknowledge(seq)
    for (const effect of scheduler.plan(now, true)) {
      if (effect.kind === 'deliver') {
        must(!committed.has(effect.result.seq), 'a command is committed once', () => `command ${effect.result.seq}`)
        trace(`${now} commit of ${effect.result.seq} from ${effect.result.machine}`)
        committed.set(effect.result.seq, effect.result)
        unacknowledged.push(effect.result.seq)
      }
      const worker = effect.kind === 'send' ? workers.find(({ machine }) => machine === effect.machine) : undefined
      if (effect.kind === 'send' && worker !== undefined) handle(worker, effect.message)
    }
    for (const worker of workers) work(worker, ms)
  }
  const work = (worker: ModelWorker, ms: number): void => {
    for (const [number, slot] of worker.slots) {
      if (slot.run === undefined && slot.isRevoked) {
        worker.slots.delete(number)
        worker.machine?.revoked.delete(number)
        continue
      }
      const run = (slot.run ??= worker.queue.shift())
      if (run === undefined) continue
      if (run.ranMs === 0) starts.push(run.seq)
      run.ranMs = Math.min(run.ranMs + ms, seconds[run.seq]! * SECOND)
      if (run.ranMs < seconds[run.seq]! * SECOND) continue
      slot.run = undefined
      worker.finished.set(run.seq, run)
      if (worker.machine !== undefined && !worker.unclaimed.has(run.seq)) report(worker, run)
    }
    const progress = worker.running.map(run => held(run, false))
    if (worker.machine !== undefined) scheduler.progress(worker.machine, progress, undefined, now)
  }
  submit()
  workers.forEach(connect)
  return {
    workers,
    committed,
    starts,
    connect,
    disconnect,
    step,
    now: () => now,
    losses: () => scheduler.losses.totals,
    wait: (steps: number): void => {
      for (let i = 0; i < steps; i++) step()
    },
    kill: (worker: ModelWorker): void => {
      disconnect(worker)
      worker.slots.clear()
      worker.unclaimed.clear()
      worker.isIntact = false
    },
    restartCoordinator: (): void => {
      const saved = scheduler.adoption.save(now)
      workers.forEach(disconnect)
      unacknowledged = []
      scheduler = new CommandScheduler(spec)
      for (const { name: peer } of workers) {
        const machine = saved.find(it => it.peer === peer)
        const logged = [...sentTo].flatMap(([seq, name]) =>
          spec.inPlace === true && name === peer ? held({ seq, attempt: 1, ranMs: 0 }, false) : []
        )
        const commands = [...logged, ...(machine?.commands ?? [])]
        scheduler.adoption.restore(
          { peer, offer: { ...OFFER, name: peer }, isLocal: false, slots: [], ...machine, commands },
          now
        )
      }
      submit()
    },
    finish: (): void => {
      for (let steps = 0; committed.size < seconds.length && steps < 5000; steps++) step()
      step()
    }
  }
}
