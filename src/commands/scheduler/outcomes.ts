import { type CommandJobSpec, type CommandResult, DEFAULT_TRIES } from '../../model/command.ts'
import { describeFailure, isSuspectReply, missedSomething } from './results.ts'
import type { CommandTask, JobMachine } from './task.ts'

/** A machine is dropped once others have completed this many of its failures, and more than it has completed. */
const MAX_CONTRADICTIONS = 2
/** Of several failures the one on the caller's machine is reported, because the user can reproduce it. */
const LOCAL_RANK = 2

/** What an attempt's result means for its command. */
export type CommandVerdict =
  | { readonly kind: 'accept' }
  /** it needs another machine or view, but has connected to something, which a new run would repeat */
  | { readonly kind: 'stop' }
  /** the failure of the highest rank is reported in the end */
  | { readonly kind: 'retry' | 'fail'; readonly rank: number }

interface Attempt {
  readonly machine: JobMachine
  readonly task: CommandTask
  readonly result: CommandResult
  /** each run with outside effects has used a try */
  readonly outsideRuns: number
}

/** Judges a result, and counts it for or against the command and the machines that have tried it. */
export function judge(spec: CommandJobSpec, machines: readonly JobMachine[], attempt: Attempt): CommandVerdict {
  if (spec.persistent !== undefined) return judgeReply(spec, attempt)
  const { machine, task, result } = attempt
  const isExcused = isMachineAtFault(spec, machines, attempt)
  const needsMove = result.failure === undefined ? isExcused : result.failure.code === 'NEEDS_CALLER'
  if (needsMove && result.hasConnected === true) return { kind: 'stop' }
  if (result.failure?.code === 'NEEDS_CALLER') {
    task.needsCaller = true
    return { kind: spec.placement === 'remote' ? 'fail' : 'retry', rank: 0 }
  }
  // A remote success that missed a file does not overrule a failure on the caller's machine.
  const isOverruled = !machine.isLocal && missedSomething(result) && task.bestFailure?.rank === LOCAL_RANK
  if (result.exitCode === 0 && !isExcused && !isOverruled) {
    machine.succeeded++
    if (task.failedOn !== undefined && !missedSomething(result)) contradict(task.failedOn, machine)
    return { kind: 'accept' }
  }
  machine.failed++
  task.failedOn ??= new Map()
  task.failedOn.set(machine, describeFailure(result))
  if (!isExcused) task.failures++
  const { tries = DEFAULT_TRIES } = spec
  const isPermanent = !isExcused && result.failure?.code === 'MEMORY_EXCEEDED'
  const rank = isExcused ? 0 : machine.isLocal ? LOCAL_RANK : 1
  const used = isExcused ? task.failures : Math.max(task.failures, attempt.outsideRuns)
  return { kind: used < tries && !isPermanent ? 'retry' : 'fail', rank }
}

/** What happens on the caller's machine is final, as in a process pool. Elsewhere only a clean run counts. */
function judgeReply(spec: CommandJobSpec, { machine, task, result }: Attempt): CommandVerdict {
  const isSuspect = isSuspectReply(result)
  machine[isSuspect ? 'failed' : 'succeeded']++
  if (!isSuspect && task.failedOn !== undefined) contradict(task.failedOn, machine)
  if (!isSuspect || machine.isLocal || spec.placement === 'remote') return { kind: 'accept' }
  task.failedOn = new Map([[machine, describeFailure(result)]])
  task.needsCaller = true
  return { kind: 'retry', rank: 0 }
}

/** Such an attempt does not count as a try, provided that a better machine is left. */
function isMachineAtFault(
  spec: CommandJobSpec,
  machines: readonly JobMachine[],
  { machine, task, result }: Attempt
): boolean {
  const code = result.failure?.code
  if (spec.inPlace === true || (code === undefined && machine.isLocal)) return false
  const hasOther = (isBetter: (other: JobMachine) => boolean): boolean =>
    machines.some(
      other => other !== machine && other.slots.size > 0 && task.failedOn?.has(other) !== true && isBetter(other)
    )
  if (code === undefined) return missedSomething(result) && hasOther(({ isLocal }) => isLocal)
  if (code === 'TIMEOUT' || code === 'WRITE_REFUSED') return false
  if (code !== 'MEMORY_EXCEEDED') return hasOther(() => true)
  return spec.memoryMiB === undefined && hasOther(({ offer }) => offer.memoryMiB > machine.offer.memoryMiB)
}

function contradict(failedOn: ReadonlyMap<JobMachine, string>, by: JobMachine): void {
  for (const [machine, error] of failedOn) {
    if (machine === by || (machine.isLocal && by.isLocal)) continue
    machine.contradicted++
    if (machine.contradicted >= MAX_CONTRADICTIONS && machine.contradicted > machine.succeeded)
      machine.dropped ??= `it failed commands that ${by.offer.name} completed: ${error}`
  }
}
