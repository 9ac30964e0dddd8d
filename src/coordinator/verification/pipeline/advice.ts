// Which looser comparison would let honest machines agree.
import { globTest, narrowGlob } from '../../../data/compare/globs.ts'
import { hasShell } from '../../../model/block.ts'
import { runsCommands, STDERR, STDOUT } from '../../../model/command-results.ts'
import {
  type CompareRule,
  type CompareRules,
  type Difference,
  INSTALL_COMMANDS,
  relativeSize
} from '../../../model/comparison.ts'
import { describeDifference } from '../../../model/difference-text.ts'
import { checkedFilesOf, compareSettingsOf, determinismOf } from '../../../model/job-comparison.ts'
import {
  dropsLines,
  globOf,
  hasRounding,
  isNamedLikeLog,
  narrowestSettings,
  optionsOf,
  proposedRule,
  type ProposedSettings,
  widened
} from '../../../model/proposed-rules.ts'
import type { Advice } from '../../../model/reasons.ts'
import { jobEnded } from '../../../model/states.ts'
import { quoted } from '../../../model/shell-word.ts'
import type { DifferenceKind, JobRecord } from '../../job-state.ts'
import { confirmedSightings, type SeenPart } from './sightings.ts'

/** Results differ only in times or compression. */
export const METADATA: SeenPart = { glob: '*', name: '', size: 0, rule: {} }

const [LOG, UNEXPLAINED] = ['log', 'unexplained']
const MAX_NAMED_FILES = 32

/**
 * Each column needs its own confirmation, or a forged one would be loosened along with a noisy one.
 * @param files those that the same run wrote
 */
export function partsOf(difference: Difference, files: readonly string[]): readonly SeenPart[] {
  const { file, format, noise, missing } = difference
  const [glob, narrow] = [globOfFile(file), narrowGlob(file, files)]
  if (missing !== undefined) return [{ glob, name: missing, size: 0, rule: { rounding: true }, missing }]
  const isOnlyRounded = noise?.length === 0
  const hasResultFile = files.some(other => !isLog(other))
  if (
    file === STDERR ||
    (isLog(file) && hasResultFile && !isOnlyRounded && (format === undefined || noise !== undefined))
  )
    return [{ glob: narrow, name: LOG, size: 0, rule: { ignore: true } }]
  // What a format's command prints has not been seen, so its numbers may differ.
  const isUnseen = format !== undefined && !dropsLines(difference) && !format.startsWith('binary')
  const columns = noise === undefined || isOnlyRounded ? [noise] : noise.map(column => [column])
  return columns.map(one => {
    const { column = '', relative = 0, absolute = 0 } = one?.[0] ?? {}
    const rule = proposedRule({ ...difference, ...(one && { noise: one }) })?.rule
    const size = one === undefined ? Math.min(relativeSize(difference), 1) : relative + absolute
    if (rule === undefined) return { glob: narrow, name: UNEXPLAINED, size, files: files.slice(0, MAX_NAMED_FILES) }
    const name = `${Object.keys(rule).join()} ${column}`
    return {
      glob: dropsLines(difference) ? narrow : glob,
      name,
      size,
      rule: isUnseen ? { ...rule, rounding: true } : rule
    }
  })
}

function isLog(file: string): boolean {
  return file === STDOUT || isNamedLikeLog(file)
}

export function globOfFile(file: string): string {
  return file === STDOUT || file === STDERR ? file : globOf(file)
}

/** Shows a difference that the job's settings do not accept, with what would get the job through. */
export function differenceAdvice(record: JobRecord): Advice | undefined {
  const { differences = [], differenceKinds: kinds = [] } = record
  const confirmed = kinds.filter(kind => kind.missing !== undefined || confirmedSightings(kind).length > 0)
  const unexplained = confirmed.filter(({ name }) => name === UNEXPLAINED)
  const isAmong = (some: readonly DifferenceKind[]) => (dispute: (typeof differences)[number]) =>
    some.some(({ glob }) => globTest(glob)(dispute.largest?.file ?? ''))
  const dispute =
    differences.findLast(isAmong(unexplained)) ?? differences.findLast(isAmong(confirmed)) ?? differences.at(-1)
  if (dispute === undefined || kinds.length === 0) return undefined
  const { chunk, machines, largest } = dispute
  const seen = `results of chunk ${chunk} differ between ${machines.join(' and ')}: ${describeDifference(largest)}`
  return confirmed.length === 0 ? { text: seen } : introduced(`${seen}.`, remedyFor(record, confirmed, unexplained))
}

function introduced(sentence: string, advice: Advice): Advice {
  return { ...advice, text: `${sentence} ${advice.text}` }
}

function remedyFor(
  record: JobRecord,
  kinds: readonly DifferenceKind[],
  unexplained: readonly DifferenceKind[]
): Advice {
  const { spec, nondeterministic, coverage, referenceRuns, verified } = record
  const rules: CompareRules = { ...spec.config.compare }
  for (const kind of kinds) {
    const needed = kind.missing === undefined ? confirmedSightings(kind) : kind.sightings
    const rule = needed.reduce((all: CompareRule, { rule: one = {} }) => widened(all, one), rules[kind.glob] ?? {})
    if (Object.keys(rule).length > 0) rules[kind.glob] = rule
  }
  if (!hasShell(spec.app.manifest.platform) && Object.values(rules).some(({ through }) => through !== undefined))
    return {
      text: 'Keep times out of the results, name the other files with --check, or give the app a "comparator" script'
    }
  if (unexplained.length === 0) {
    const tool = kinds.find(({ missing }) => missing !== undefined)?.missing
    const first =
      tool === undefined
        ? 'If both are right, loosen the comparison.'
        : `To compare such files by content, run "${INSTALL_COMMANDS[tool]}" on the coordinator.`
    return introduced(first, howToApply(record, settingsFor(record, rules)))
  }
  // A file depends on the machine only if the program has been seen to repeat it.
  const hasRepeated =
    nondeterministic !== undefined || (coverage?.compared ?? 0) > 0 || (referenceRuns > 1 && verified > 0)
  const blamesCpu = hasRepeated && determinismOf(spec) !== 'class' && hasShell(spec.app.manifest.platform)
  const varying = unexplained.filter(({ isRepeat }) => isRepeat === true || !blamesCpu)
  const byClass = varying.length < unexplained.length ? 'class' : undefined
  if (varying.length === 0) {
    const how = howToApply(record, settingsFor(record, rules, byClass))
    return introduced('Runs on one machine agree there, so compare only machines of one kind.', how)
  }
  const names = varying.map(({ glob }) => glob).join(', ')
  const cause = `No rule accepts the differences in ${names}. If the program draws random numbers, seed them.`
  const check = remainingFiles(record, varying, rules)
  const test = runsCommands(spec.app.manifest) ? 'map --test' : 'app test DIR --repeat 3'
  if (check.length === 0) return { text: `${cause} "nightshift ${test}" tries a change on this machine alone` }
  const kept = Object.entries(rules).filter(([glob, { ignore }]) => ignore !== true || spec.config.compare?.[glob])
  const settings = { check, ...settingsFor(record, Object.fromEntries(kept), byClass) }
  return introduced(`${cause} If only the other files matter, check those.`, howToApply(record, settings))
}

/** Globs of the result files that are neither among `varying` nor logs. */
function remainingFiles({ spec }: JobRecord, varying: readonly DifferenceKind[], rules: CompareRules): string[] {
  const ignored = Object.keys(rules).filter(glob => rules[glob]?.ignore === true)
  const dropped = [...varying.map(({ glob }) => glob), ...ignored].map(globTest)
  const checked = checkedFilesOf(spec)?.map(globTest)
  const isKept = (file: string): boolean =>
    !isLog(file) && !dropped.some(matches => matches(file)) && checked?.some(matches => matches(file)) !== false
  const files = varying.flatMap(kind => kind.files ?? [])
  const others = files.filter(file => !isKept(file))
  return [...new Set(files.filter(isKept).map(file => narrowGlob(file, others)))]
}

function settingsFor({ spec }: JobRecord, rules: CompareRules, byClass?: 'class'): ProposedSettings {
  const exactAs = determinismOf(spec) === 'class' ? 'class' : 'bitwise'
  const settings = narrowestSettings(rules, compareSettingsOf(spec).tolerance === 0 ? exactAs : undefined, byClass)
  const isImplied =
    settings.determinism === 'fuzzy' && settings.compare !== undefined && spec.config.determinism === undefined
  return isImplied ? { compare: settings.compare } : settings
}

/** The options end the text, so that they can be copied. */
function howToApply({ id, state, spec }: JobRecord, settings: ProposedSettings): Advice {
  const isMetadataOnly = settings.check === undefined && Object.keys(settings.compare ?? {}).length === 0
  const words = isMetadataOnly && settings.determinism === 'bitwise' ? ['--tolerance', '0'] : optionsOf(settings)
  const text = words.map(quoted).join(' ')
  const command = `nightshift job ${jobEnded(state) ? 'retry' : 'update'} ${id} ${text}`
  if (state !== 'COMPLETED') return { text: `Run: ${command}`, command }
  const replaced = [
    ...(spec.config.tolerance === 0 && hasRounding(settings.compare ?? {}) ? ['--tolerance 0'] : []),
    ...(spec.config.check !== undefined && settings.check !== undefined ? ['--check'] : [])
  ]
  return {
    text: `Next time, ${replaced.length === 0 ? '' : `leave out any ${replaced.join(' and ')}, and `}add: ${text}`
  }
}
