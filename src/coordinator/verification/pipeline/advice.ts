// Which looser comparison would let honest machines agree. A forger must not be able to talk a job's owner into one, so
// a rule is proposed only as far as no single untrusted host explains the differences that call for it.
import { STDERR, STDOUT } from '../../../model/command-results.ts'
import {
  type CompareRule,
  type CompareRules,
  type Difference,
  INSTALL_COMMANDS,
  relativeSize
} from '../../../model/comparison.ts'
import { describeDifference } from '../../../model/difference-text.ts'
import { determinismOf } from '../../../model/job-comparison.ts'
import { globOf, isNamedLikeLog, proposedRule, widened } from '../../../model/proposed-rules.ts'
import { jobEnded } from '../../../model/states.ts'
import { quoted } from '../../../util/shell-line.ts'
import type { DifferenceKind, JobRecord, Sighting } from '../../job-state.ts'
import { hasShell } from '../../../model/block.ts'

/** They are part of the job's record, which is rewritten often. */
const MAX_KINDS = 24
const MAX_SIGHTINGS = 4

/** Two results that were compared. */
export interface ComparedPair {
  /** the untrusted hosts that are alone in having one of the two */
  readonly suspects: readonly string[]
  /** both are runs of the coordinator */
  readonly isRepeat: boolean
  /** the names of their files */
  readonly files: readonly string[]
}

/** Adds what a comparison found. An empty list stands for results that differ only in metadata. */
export function withSightings(
  kinds: readonly DifferenceKind[],
  differences: readonly Difference[],
  pair: ComparedPair
): readonly DifferenceKind[] {
  const all = new Map(kinds.map(kind => [`${kind.glob}\0${kind.name}`, kind]))
  const parts = differences.length === 0 ? [METADATA] : differences.flatMap(difference => partsOf(difference, pair))
  for (const { glob, name, size, rule, missing } of parts) {
    const known = all.get(`${glob}\0${name}`)
    const sighting: Sighting = { suspects: pair.suspects, size, ...(rule && { rule }) }
    const sightings = largestOfEachSuspect([...(known?.sightings ?? []), sighting])
    const marks = { ...(pair.isRepeat && { isRepeat: true as const }), ...(missing && { missing }) }
    all.set(`${glob}\0${name}`, { ...known, glob, name, sightings, ...marks })
  }
  const confirmedFirst = (kind: DifferenceKind): number => Number(confirmedSightings(kind).length === 0)
  return [...all.values()].sort((a, b) => confirmedFirst(a) - confirmedFirst(b)).slice(0, MAX_KINDS)
}

type Part = Pick<DifferenceKind, 'glob' | 'name' | 'missing'> & Pick<Sighting, 'size' | 'rule'>

const METADATA: Part = { glob: '*', name: '', size: 0, rule: {} }

/** Each column needs its own confirmation, or a forged one would be loosened along with a noisy one. */
function partsOf(difference: Difference, { files }: ComparedPair): readonly Part[] {
  const { file, format, noise, missing } = difference
  const glob = globOfFile(file)
  if (missing !== undefined) return [{ glob, name: missing, size: 0, rule: {}, missing }]
  const isOnlyRounded = noise?.length === 0
  const hasResultFile = files.some(other => !isLog(other))
  if (file === STDERR || (isLog(file) && hasResultFile && format === undefined && !isOnlyRounded))
    return [{ glob, name: 'log', size: 0, rule: { ignore: true } }]
  const columns = noise === undefined || isOnlyRounded ? [noise] : noise.map(column => [column])
  return columns.map(one => {
    const { column = '', relative = 0, absolute = 0 } = one?.[0] ?? {}
    const rule = proposedRule({ ...difference, ...(one && { noise: one }) })?.rule
    const size = one === undefined ? Math.min(relativeSize(difference), 1) : relative + absolute
    const name = rule === undefined ? 'unexplained' : `${Object.keys(rule).join()} ${column}`
    return { glob, name, size, ...(rule && { rule }) }
  })
}

function isLog(file: string): boolean {
  return file === STDOUT || isNamedLikeLog(file)
}

function globOfFile(file: string): string {
  return file === STDOUT || file === STDERR ? file : globOf(file)
}

function largestOfEachSuspect(sightings: readonly Sighting[]): readonly Sighting[] {
  const smallestFirst = sightings.toSorted((a, b) => a.size - b.size)
  const largest = new Map(smallestFirst.map(sighting => [sighting.suspects.join(), sighting]))
  return [...largest.values()].sort((a, b) => b.size - a.size).slice(0, MAX_SIGHTINGS)
}

/** Leaves out the largest sightings for as long as one host explains them all. */
function confirmedSightings({ sightings }: DifferenceKind): readonly Sighting[] {
  const [largest] = sightings
  const first = sightings.findIndex(
    (_, i) =>
      !largest?.suspects.some(host => sightings.slice(0, i + 1).every(({ suspects }) => suspects.includes(host)))
  )
  return first < 0 ? [] : sightings.slice(first)
}

/** Shows a difference that the job's settings do not accept, with what would get the job through. */
export function differenceAdvice(record: JobRecord): string | undefined {
  const { differences = [], differenceKinds: kinds = [] } = record
  const confirmed = kinds.filter(kind => kind.missing !== undefined || confirmedSightings(kind).length > 0)
  const isConfirmed = (file = ''): boolean => confirmed.some(({ glob }) => glob === globOfFile(file))
  const dispute = differences.findLast(({ largest }) => isConfirmed(largest?.file)) ?? differences.at(-1)
  if (dispute === undefined || kinds.length === 0) return undefined
  const { chunk, machines, largest } = dispute
  const seen = `results of chunk ${chunk} differ between ${machines.join(' and ')}: ${describeDifference(largest)}`
  return confirmed.length === 0 ? seen : `${seen}. ${remedyFor(record, confirmed)}`
}

function remedyFor(record: JobRecord, kinds: readonly DifferenceKind[]): string {
  const rules: CompareRules = { ...record.spec.config.compare }
  const unexplained: DifferenceKind[] = []
  for (const kind of kinds) {
    const needed = kind.missing === undefined ? confirmedSightings(kind) : kind.sightings
    if (needed.some(({ rule }) => rule === undefined)) unexplained.push(kind)
    const rule = needed.reduce((all: CompareRule, { rule: one = {} }) => widened(all, one), rules[kind.glob] ?? {})
    if (Object.keys(rule).length > 0 || kind.missing !== undefined) rules[kind.glob] = rule
  }
  const canRunCommands = hasShell(record.spec.app.manifest.platform)
  if (!canRunCommands && (unexplained.length > 0 || Object.values(rules).some(({ through }) => through !== undefined)))
    return 'Keep times and unseeded random numbers out of the results, or give the app a "comparator" script'
  const varying = unexplained.find(({ isRepeat }) => isRepeat)
  if (varying !== undefined || (unexplained.length > 0 && determinismOf(record.spec) === 'class'))
    return (
      'If the program draws random numbers, seed them. If only a part of the file matters, name a command that ' +
      `prints that part: --compare-through ${quoted(`${(varying ?? unexplained[0])?.glob}=COMMAND {}`)}`
    )
  if (unexplained.length > 0)
    return `If the CPU causes that, compare only machines of one kind. ${howToApply(record, rules, 'class')}`
  const tool = kinds.find(({ missing }) => missing !== undefined)?.missing
  const first =
    tool === undefined
      ? 'If both are right, loosen the comparison.'
      : `To compare such files by content, run "${INSTALL_COMMANDS[tool]}" on the coordinator.`
  return `${first} ${howToApply(record, rules, 'fuzzy')}`
}

/** The options end the text, so that they can be copied. */
function howToApply({ id, state, spec }: JobRecord, rules: CompareRules, determinism: 'fuzzy' | 'class'): string {
  const isCommandOnly = ([glob, rule]: [string, CompareRule]): boolean =>
    Object.keys(rule).join() === 'through' && !glob.includes('=')
  const entries = Object.entries(rules)
  const others = entries.filter(entry => !isCommandOnly(entry))
  const isImplied = determinism === 'fuzzy' && entries.length > 0 && spec.config.determinism === undefined
  const options = [
    ...(isImplied ? [] : ['--determinism', determinism]),
    ...entries.filter(isCommandOnly).flatMap(([glob, { through }]) => ['--compare-through', `${glob}=${through}`]),
    ...(others.length === 0 ? [] : ['--compare', JSON.stringify(Object.fromEntries(others))])
  ]
  const text = options.map(quoted).join(' ')
  if (state !== 'COMPLETED') return `Run: nightshift job ${jobEnded(state) ? 'retry' : 'update'} ${id} ${text}`
  return `Next time, ${spec.config.tolerance === 0 ? 'leave out any --tolerance 0, and ' : ''}add: ${text}`
}
