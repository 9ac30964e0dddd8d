// A command waits before its first connection, an exclusive lock or a new directory, until the scheduler permits it. So
// the scheduler knows which commands have acted outside, even on a machine that it can no longer reach. All others can
// be copied, moved or restarted without repeating an effect.
import { localhostOf } from '../../model/command.ts'
import type { WorkerJobMessage } from '../../protocol/commands.ts'
import type { CommandTable } from './job-state.ts'
import type { CommandTask, JobMachine } from './task.ts'

type IntentMessage = Extract<WorkerJobMessage, { type: 'intent' }>

/** Permits what a command is about to do, or else ends that run of it. */
export function decideIntent(job: CommandTable, machine: JobMachine, { seq, id, run, intent }: IntentMessage): void {
  const task = machine.assigned.get(seq)
  if (task === undefined || task.state === 'done' || machine.cancelled.has(seq)) return
  if ('path' in intent) {
    const claimed = intent.kind === 'claim' ? intent.path : undefined
    if (!job.locks.acquire(intent.path, { seq, id, machine, claimed })) job.cancelRun(machine, seq)
    return
  }
  if (!job.outsideRuns.has(seq, run)) {
    if (intent.kind === 'loopback' && !machine.isLocal && movesToCaller(job, machine, task)) return
    // It began beside other commands, so it would conflict too.
    if (job.isOneAtATime && !task.startedAlone && !job.isDraining) return job.cancelRun(machine, seq)
    if (task.actingOn !== undefined && task.actingOn !== machine && task.actingOn.awaySince === undefined)
      return job.cancelRun(machine, seq)
    if (job.outsideRuns.isExhausted(seq)) return job.cancelRun(machine, seq)
    job.recordOutsideRun(machine, task, run)
  }
  job.send(machine, { type: 'permit', seq, id })
}

/** `localhost` is the caller's machine, unless the command cannot run there or has already failed there. */
function movesToCaller(job: CommandTable, machine: JobMachine, task: CommandTask): boolean {
  if (localhostOf(job.spec.env) === 'worker') return false
  const caller = job.machines.find(
    ({ isLocal, state, dropped }) => isLocal && state === 'ready' && dropped === undefined
  )
  if (caller === undefined || task.failedOn?.has(caller) === true) {
    const message = `commands on ${machine.offer.name} connect to its localhost, since they cannot run on this machine`
    job.effects.push({ kind: 'notice', message })
    return false
  }
  const message = 'commands that connect to localhost run on this machine; with --localhost worker, each uses its own'
  job.effects.push({ kind: 'notice', message })
  task.usesLoopback = true
  job.cancelRun(machine, task.command.seq)
  return true
}
