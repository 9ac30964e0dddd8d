import { classFor } from '../../model/machine.ts'
import { attemptIsOpen } from '../../model/states.ts'
import { openAttempts } from '../attempt.ts'
import type { Chunk, Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { mostlyDiffers } from './tallies.ts'
import { determinismOf, usesComparator } from '../../model/job-comparison.ts'

// Results of some apps are the same bit by bit only on machines of one numeric class.

/** True if results are verified by byte equality. */
export function comparesBytes({ record }: Job): boolean {
  const determinism = determinismOf(record.spec)
  return (determinism === 'bitwise' || determinism === 'class') && !usesComparator(record.spec)
}

/** True if the built-in comparator decides which results are equal. */
export function comparesContent({ record: { spec } }: Job): boolean {
  return usesComparator(spec)
}

/** True if no number may differ, whether bytes or contents are compared. */
export function demandsEqualContent({ record: { spec } }: Job): boolean {
  return (spec.config.tolerance ?? (determinismOf(spec) === 'fuzzy' ? undefined : 0)) === 0
}

/** The built-in comparator runs in the sandbox for programs of the machine. */
export function hasComparator({ config }: CoordinatorState): boolean {
  return config.platforms.includes('host')
}

/** True once two reference runs of the job's current app have differed. */
export function provedNondeterministic({ record: { nondeterministic } }: Job): boolean {
  return nondeterministic !== undefined && nondeterministic.isReplaced !== true
}

/** False for a non-deterministic app, declared or detected. */
export function isVerifiable(job: Job): boolean {
  return job.record.spec.app.manifest.determinism !== 'none' && !provedNondeterministic(job)
}

export function comparesByClass({ record }: Job): boolean {
  return determinismOf(record.spec) === 'class' && (record.spec.config.tolerance ?? 0) === 0
}

/** A worker's numeric class for this job; empty if results are comparable across all machines. */
export function workerClass(job: Job, worker: WorkerView): string {
  return isGuest(job, worker) ? (job.live.guests?.joined ?? '') : ownClass(job, worker)
}

/** The class of a worker's machine, even if it is a guest of another. */
export function ownClass(job: Job, worker: WorkerView): string {
  return relevantPart(job, worker.offer?.numericClass)
}

/** True while a worker takes part in another numeric class than its own. */
export function isGuest(job: Job, worker: WorkerView | undefined): boolean {
  const { guests, tallies } = job.live
  if (guests === undefined || guests.classes.size === 0 || worker === undefined) return false
  return guests.classes.has(ownClass(job, worker)) && !mostlyDiffers(tallies.get(worker.peer))
}

/** Chunks that may start before it is known whether the classes agree. If they do not, nobody is paid for these. */
const TRIAL_CHUNKS = 3

/** True while further chunks must wait for the first agreement between classes. */
export function awaitsGuestAgreement({ live, record, active }: Job): boolean {
  return live.guests?.areNeeded === true && record.verified === 0 && active.size >= TRIAL_CHUNKS
}

export function coordinatorClass({ config }: CoordinatorState, job: Job): string {
  return relevantPart(job, config.numericClass)
}

function relevantPart(job: Job, advertised = ''): string {
  return comparesByClass(job) ? machineClassOf(job, advertised) : ''
}

/** The part of an advertised class that matters for this job. */
export function machineClassOf({ needs }: Job, advertised = ''): string {
  return classFor(advertised, needs.platform, needs.gpus.length > 0 || needs.gpuCount > 0)
}

/** The class a chunk was begun in: that of its first open attempt. Undefined while it has none. */
export function chunkNumericClass(chunk: Chunk): string | undefined {
  const [first] = openAttempts(chunk)
  return first === undefined ? undefined : (first.numericClass ?? '')
}

/** True when a result of this class compares with those the chunk has. */
export function isComparable(chunk: Chunk, numericClass: string): boolean {
  const begun = chunkNumericClass(chunk)
  return begun === undefined || begun === numericClass
}

/** `isComparable` for a worker. One without an offer, as after rejecting the coordinator for debt, fits any class. */
export function fitsClassOf(job: Job, chunk: Chunk, worker: WorkerView): boolean {
  return worker.offer === undefined || isComparable(chunk, workerClass(job, worker))
}

/** The chunk as it would be if it began again in another class. */
export function withoutOpen(chunk: Chunk): Chunk {
  return { ...chunk, attempts: chunk.attempts.filter(attempt => !attemptIsOpen(attempt.state)) }
}

export function byNumericClass(
  job: Job,
  workers: readonly WorkerView[],
  classOf = workerClass
): ReadonlyMap<string, readonly WorkerView[]> {
  const classes = new Map<string, WorkerView[]>()
  for (const worker of workers) {
    const numericClass = classOf(job, worker)
    const members = classes.get(numericClass)
    if (members === undefined) classes.set(numericClass, [worker])
    else members.push(worker)
  }
  return classes
}
