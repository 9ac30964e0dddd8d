import { partOfAll } from '../../../data/compare/findings.ts'
import type { Verdict } from '../../../model/block.ts'
import { commandFileName, filesBeside, runsCommands, STDERR } from '../../../model/command-results.ts'
import {
  type AcceptedDifference,
  type Comparison,
  type Difference,
  type Dispute,
  largerAccepted
} from '../../../model/comparison.ts'
import { describeDifference } from '../../../model/difference-text.ts'
import { dropsLines } from '../../../model/proposed-rules.ts'
import { inOneLine } from '../../../protocol/codec.ts'
import { agreedFiles, holdersOf, hostOf, isReferenceRun, type RevealedAttempt } from '../../attempt.ts'
import type { AttemptContext, Chunk, Job } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { globOfFile, METADATA, partsOf } from './advice.ts'
import { noteRemainder } from './unchecked.ts'
import { wasKilled } from './honest-differences.ts'
import { verdictKey } from './result-groups.ts'
import { type ComparedPair, confirmedSightings, withSightings } from './sightings.ts'

// What the built-in comparator found, kept for the job's owner and for the worker whose result is rejected.

/** These lists are part of records that are rewritten often. */
const MAX_LISTED_DISPUTES = 10
const MAX_CHUNK_DIFFERENCES = 8
const MAX_UNVERIFIED_PARTS = 16
/** The noise of honest machines varies this much between chunks. */
const NOISE_MARGIN = 10

/** Softens a verdict where the comparator's view of two files proves nothing about a worker. */
export function verdictFor(
  job: Job,
  chunk: Chunk,
  [baseline = '']: readonly string[],
  { largest }: Comparison,
  verdict: Verdict
): Verdict {
  if (largest.length === 0) return verdict
  const inResults = largest.filter(({ file }) => displayName(job, file) !== STDERR)
  if (inResults.length === 0) return 'stderr'
  // a date in a comment or header may change more slowly than the coordinator repeats its run
  const [decisive] = inResults.filter(difference => !dropsLines(difference))
  if (decisive === undefined) return 'near'
  // an untrusted baseline may lose the vote, and then the unreadable file is the accepted one
  if (decisive.unreadable !== undefined && !holdersOf(chunk, baseline).some(isAuthoritative)) return 'uncertain'
  return decisive.severity === 'different' ? 'no' : decisive.severity
}

export function recordDifference(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  values: readonly string[],
  found: Comparison
): void {
  const { record } = job
  const largest = found.largest[0] && displayed(job, found.largest[0])
  if (Object.keys(chunk.differences ?? {}).length < MAX_CHUNK_DIFFERENCES)
    chunk.differences = { ...chunk.differences, [verdictKey(values)]: describeDifference(largest) }
  const holders = values.map(value => holdersOf(chunk, value))
  // what a killed command left behind says nothing about how results should be compared
  if (holders.flat().some(attempt => wasKilled(job, attempt))) return
  const machines = values.map(value => machineNameOf(turn.state, workerBehind(chunk, value)))
  const first = found.first && displayed(job, found.first)
  const dispute: Dispute = { chunk: chunk.index, machines, ...(largest === undefined ? {} : { first, largest }) }
  record.differences = [...(record.differences ?? []), dispute].slice(-MAX_LISTED_DISPUTES)
  // a result that was withdrawn meanwhile has no host that could be suspected
  if (holders.every(attempts => attempts.length > 0)) {
    const filesOf = siblingFinder(job, holders)
    const parts = found.largest.flatMap(difference => partsOf(displayed(job, difference), filesOf(difference.file)))
    const seen = parts.length === 0 ? [METADATA] : parts
    record.differenceKinds = withSightings(record.differenceKinds ?? [], seen, pairOf(holders))
  }
  turn.saveJob(job)
}

/** The result may have been recalled while it was compared. */
function workerBehind(chunk: Chunk, value: string): string {
  const attempt = holdersOf(chunk, value).at(-1) ?? chunk.attempts.findLast(({ result }) => result?.value === value)
  return attempt?.worker ?? ''
}

function pairOf(holders: readonly (readonly RevealedAttempt[])[]): ComparedPair {
  const soleHosts = holders.flatMap(attempts => {
    const hosts = new Set(attempts.map(hostOf))
    return hosts.size === 1 && !attempts.some(isAuthoritative) ? [...hosts] : []
  })
  return {
    suspects: [...new Set(soleHosts)].sort(),
    isRepeat: holders.every(attempts => attempts.some(isReferenceRun))
  }
}

/** Lists the files that were written with a given one. One that only one result has is no reason to ignore another. */
function siblingFinder(
  job: Job,
  holders: readonly (readonly RevealedAttempt[])[]
): (path: string) => readonly string[] {
  const [paths = [], otherPaths = []] = holders.map(attempts => (agreedFiles(attempts) ?? []).map(({ path }) => path))
  const others = new Set(otherPaths)
  const common = paths.filter(path => others.has(path))
  return path => (runsCommands(job.record.spec.app.manifest) ? filesBeside(path, common) : common).map(inOneLine)
}

/** Two results counted as equal, although their bytes differ. */
export function recordAgreement(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  values: readonly string[],
  found: Comparison
): void {
  const { record } = job
  const accepted = found.accepted && displayed(job, found.accepted)
  if (accepted !== undefined) {
    record.largestAccepted = largerAccepted(record.largestAccepted, accepted)
    noteTolerated(job, chunk, values, accepted)
  }
  const added = (found.unverified ?? []).map(part => partOfAll(part, file => globOfFile(displayName(job, file))))
  const parts = [...new Set([...(record.unverifiedParts ?? []), ...added.map(inOneLine)])]
  if (parts.length > MAX_UNVERIFIED_PARTS) parts.splice(MAX_UNVERIFIED_PARTS, Infinity, 'parts of other files')
  if (parts.length > 0) record.unverifiedParts = parts
  for (const { file, sha256 } of found.remainders ?? [])
    noteRemainder(job, chunk, globOfFile(displayName(job, file)), sha256)
  turn.saveJob(job)
}

/** A forger can hide in a tolerance, so it is relied on only as far as honest machines have needed it. */
function noteTolerated(
  { record }: Job,
  chunk: Chunk,
  values: readonly string[],
  { file, size }: AcceptedDifference
): void {
  const glob = globOfFile(file)
  const holders = values.map(value => holdersOf(chunk, value))
  if (holders.every(attempts => attempts.length > 0))
    record.toleratedKinds = withSightings(record.toleratedKinds ?? [], [{ glob, name: '', size }], pairOf(holders))
  const [known] = record.toleratedKinds?.filter(kind => kind.glob === glob).flatMap(confirmedSightings) ?? []
  chunk.tolerated = { ...chunk.tolerated, [verdictKey(values)]: size }
  if (size > NOISE_MARGIN * (known?.size ?? 0)) chunk.hasNewTolerance = true
}

/** The texts come from untrusted files. */
function displayed<T extends Pick<Difference, 'file' | 'place' | 'expected' | 'actual'>>(job: Job, found: T): T {
  const { file, place, expected, actual } = found
  return {
    ...found,
    file: displayName(job, file),
    place: inOneLine(place),
    expected: inOneLine(expected),
    actual: inOneLine(actual)
  }
}

function displayName({ record }: Job, path: string): string {
  return inOneLine(runsCommands(record.spec.app.manifest) ? commandFileName(path) : path)
}

/** Names can be spoofed or repeated, so the end of the peer id follows. */
export function machineNameOf({ self, machines }: CoordinatorState, peer: string): string {
  return peer === self ? 'the coordinator' : `${machines.get(peer)?.name ?? ''} ${peer.slice(-8)}`.trim()
}

/** How a result differs from the accepted one, if they were compared by content. */
export function differenceOf(
  { chunk, attempt }: AttemptContext<RevealedAttempt>,
  accepted: string
): string | undefined {
  return chunk.differences?.[verdictKey([accepted, attempt.result.value])]
}
