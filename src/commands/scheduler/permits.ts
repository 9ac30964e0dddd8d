// A command waits before its first connection, an exclusive lock or a new directory, until the scheduler permits it. So
// the scheduler knows which commands have acted outside, even on a machine that it can no longer reach. All others can
// be copied, moved or restarted without repeating an effect.
import type { WorkerJobMessage } from '../../protocol/commands.ts'
import type { CommandTable } from './job-state.ts'
import type { JobMachine } from './task.ts'

type IntentMessage = Extract<WorkerJobMessage, { type: 'intent' }>

/** Permits what a command is about to do, or else ends that run of it. */
export function decideIntent(job: CommandTable, machine: JobMachine, { seq, id, run, intent }: IntentMessage): void {
  const task = machine.assigned.get(seq)
  if (task === undefined || task.state === 'done' || machine.cancelled.has(seq)) return
  if ('path' in intent) {
    const claimed = intent.kind === 'claim' ? intent.path : undefined
    const hasConnected = (other: number): boolean => job.outsideRuns.of(other) > 0
    for (const loser of job.locks.acquire(intent.path, { seq, id, machine, claimed }, hasConnected))
      job.cancelRun(loser.machine, loser.seq)
    return
  }
  if (!job.outsideRuns.has(seq, run)) {
    // It began beside other commands, so it would conflict too.
    if (job.isOneAtATime && !task.startedAlone && !job.isDraining) return job.cancelRun(machine, seq)
    if (task.actingOn !== undefined && task.actingOn !== machine && task.actingOn.awaySince === undefined)
      return job.cancelRun(machine, seq)
    if (job.outsideRuns.isExhausted(seq)) return job.cancelRun(machine, seq)
    job.recordOutsideRun(machine, task, run)
  }
  job.send(machine, { type: 'permit', seq, id })
}
