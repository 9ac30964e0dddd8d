import {
  type Comparison,
  DEFAULT_TOLERANCE,
  type Difference,
  type Dispute,
  INSTALL_COMMANDS,
  proposedTolerance,
  relativeSize
} from '../../../model/comparison.ts'
import { holdersOf, type RevealedAttempt } from '../../attempt.ts'
import type { AttemptContext, Chunk, Job, JobRecord } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { verdictKey } from './result-groups.ts'
import { inOneLine } from '../../../protocol/codec.ts'
import { jobEnded } from '../../../model/states.ts'
import { describeDifference } from '../../../model/difference-text.ts'

// What the built-in comparator found, kept for the job's owner and for the worker whose result is rejected.

/** Both lists are part of records that are rewritten often. */
const MAX_LISTED_DISPUTES = 10
const MAX_CHUNK_DIFFERENCES = 8

export function recordDifference(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  values: readonly string[],
  found: Comparison
): void {
  const [first, largest] = [found.first, found.largest[0]].map(difference => difference && inertDifference(difference))
  if (Object.keys(chunk.differences ?? {}).length < MAX_CHUNK_DIFFERENCES)
    chunk.differences = { ...chunk.differences, [verdictKey(values)]: describeDifference(largest) }
  const machines = values.map(value => machineNameOf(turn.state, holdersOf(chunk, value).at(-1)?.worker ?? ''))
  const dispute: Dispute = { chunk: chunk.index, machines, ...(largest === undefined ? {} : { first, largest }) }
  job.record.differences = [...(job.record.differences ?? []), dispute].slice(-MAX_LISTED_DISPUTES)
  turn.saveJob(job)
}

/** The texts come from untrusted files. */
function inertDifference(difference: Difference): Difference {
  const { file, place, expected, actual } = difference
  return {
    ...difference,
    file: inOneLine(file),
    place: inOneLine(place),
    expected: inOneLine(expected),
    actual: inOneLine(actual)
  }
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

/** Shows a difference that the job's settings do not accept, with what would get the job through. */
export function differenceAdvice({ id, state, differences = [], spec }: JobRecord): string | undefined {
  const needed = ({ largest }: Dispute): number => proposedTolerance(largest) ?? Infinity
  const open = differences.filter(dispute => needed(dispute) > (spec.config.tolerance ?? -1))
  // a tolerance for the honest machines must not be widened to let a forgery through
  const near = open.filter(({ largest }) => largest?.severity !== 'different')
  const [dispute] = (near.length > 0 ? near : open).toSorted((a, b) => needed(b) - needed(a) || 0)
  if (dispute === undefined) return undefined
  const { chunk, machines, largest } = dispute
  const seen = `results of chunk ${chunk} differ between ${machines.join(' and ')}: ${describeDifference(largest)}`
  const command = state === 'COMPLETED' ? undefined : `nightshift job ${jobEnded(state) ? 'retry' : 'update'} ${id}`
  const accept = (tolerance: number): string =>
    command === undefined
      ? `submit the next job with --tolerance ${tolerance}`
      : `run "${command} --tolerance ${tolerance}"`
  if (largest?.missing !== undefined)
    return (
      `${seen}. To compare such files by content, run "${INSTALL_COMMANDS[largest.missing]}" on the coordinator, ` +
      `then ${accept(2 * (spec.config.tolerance || DEFAULT_TOLERANCE))}`
    )
  const tolerance = proposedTolerance(largest)
  const when = (largest?.severity ?? 'near') === 'near' ? 'To accept such differences' : 'Only if both are right'
  if (tolerance !== undefined) return `${seen}. ${when}, ${accept(tolerance)}`
  if (largest === undefined || largest.file === '') return seen
  if (largest.severity === 'uncertain')
    return `${seen}. If the CPU causes that, set "determinism": "class" in manifest.json`
  if (relativeSize(largest) < Infinity) return seen
  const rule = JSON.stringify({ [largest.file]: { ignore: true } })
  return `${seen}. If that file is a log, set "determinism": "fuzzy" and "compare": ${rule} in manifest.json`
}
