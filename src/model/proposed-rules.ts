import type { Closeness, CompareRule, CompareRules, Difference, Noise } from './comparison.ts'
import { LINE_FILTERS, throughCommandOf } from './through-commands.ts'

/** Other chunks will differ by more than the few that were seen. */
const PSNR_MARGIN = 3
/** Looser rules would verify nothing. */
export const MAX_RELATIVE = 0.5
const MIN_PSNR = 6

export interface ProposedRule {
  readonly glob: string
  readonly rule: CompareRule
}

/**
 * The narrowest rule that accepts this kind of difference in all chunks of a job. It has `rounding` only if numbers
 * differ, so that the others stay exact where a job demanded equal bytes.
 */
export function proposedRule(difference: Difference): ProposedRule | undefined {
  const rule = difference.file === '' ? undefined : ruleFor(difference)
  const isNumeric = (difference.noise ?? difference.psnr) !== undefined
  return rule && { glob: globOf(difference.file), rule: isNumeric ? { ...rule, rounding: true } : rule }
}

/** Compares all content exactly, until a more specific rule has `rounding`. */
export const EXACT_RULES: CompareRules = { '*': { tolerance: 0 } }

export function hasRounding(rules: CompareRules): boolean {
  return Object.values(rules).some(({ rounding }) => rounding === true)
}

/** Leaves out `rounding` where no rule demands exact content, since it then says nothing. */
export function withoutNeedlessRounding(rules: CompareRules): CompareRules {
  if (Object.values(rules).some(({ tolerance }) => tolerance === 0)) return rules
  const entries = Object.entries(rules).map(([glob, { rounding: _, ...rule }]) => [glob, rule] as const)
  return Object.fromEntries(entries.filter(([, rule]) => Object.keys(rule).length > 0))
}

/** Whether the proposed rule would hide content in other files that its glob matches. */
export function dropsLines({ format = '' }: Difference): boolean {
  return Object.hasOwn(LINE_FILTERS, format)
}

export interface ProposedSettings {
  readonly check?: string[] | undefined
  readonly determinism?: 'bitwise' | 'class' | 'fuzzy' | undefined
  readonly compare?: CompareRules | undefined
}

/**
 * Numbers that had to be exact stay so, except in the files whose numbers have differed.
 * @param exactAs the job's determinism, if it allowed no number to differ
 */
export function narrowestSettings(
  rules: CompareRules,
  exactAs?: 'bitwise' | 'class',
  byClass?: 'class'
): ProposedSettings {
  const determinism = byClass ?? (hasRounding(rules) ? undefined : exactAs) ?? 'fuzzy'
  const compare = withoutNeedlessRounding(determinism === 'fuzzy' && exactAs ? { ...EXACT_RULES, ...rules } : rules)
  return { determinism, compare: Object.keys(compare).length > 0 ? compare : undefined }
}

/** As the words of a command line. */
export function optionsOf({ check = [], determinism, compare = {} }: ProposedSettings): readonly string[] {
  const isCommandOnly = ([glob, rule]: [string, CompareRule]): boolean =>
    Object.keys(rule).join() === 'through' && !glob.includes('=')
  const entries = Object.entries(compare)
  const others = entries.filter(entry => !isCommandOnly(entry))
  return [
    ...check.flatMap(glob => ['--check', glob]),
    ...(determinism === undefined ? [] : ['--determinism', determinism]),
    ...entries.filter(isCommandOnly).flatMap(([glob, { through }]) => ['--compare-through', `${glob}=${through}`]),
    ...(others.length === 0 ? [] : ['--compare', JSON.stringify(Object.fromEntries(others))])
  ]
}

/** Adds a rule for each difference to `rules`. Undefined if no rule accepts one of them. */
export function withProposedRules(
  rules: CompareRules,
  differences: readonly Difference[],
  propose = proposedRule
): CompareRules | undefined {
  let all = rules
  for (const difference of differences) {
    const proposed = propose(difference)
    if (proposed === undefined) return undefined
    all = { ...all, [proposed.glob]: widened(all[proposed.glob] ?? {}, proposed.rule) }
  }
  return all
}

export function escapeGlob(text: string): string {
  return text.replaceAll(/[*?[{\\]/g, '\\$&')
}

/** Names and directories differ between chunks, so only the extension counts. */
export function globOf(file: string): string {
  const name = file.slice(file.lastIndexOf('/') + 1)
  const [extension] = /(?<=.)\.([a-z][a-z\d]{0,4}\.(gz|xz|zst|bz2)|[a-z][a-z\d]*)$/i.exec(name) ?? []
  return extension === undefined ? escapeGlob(name).replaceAll(/\d+/g, '*') : `*${extension}`
}

function ruleFor({ format, noise, psnr }: Difference): CompareRule | undefined {
  const through = format === undefined ? undefined : throughCommandOf(format)
  if (noise !== undefined) {
    const rule = ruleForNoise(noise)
    return rule && through !== undefined ? { through, ...rule } : rule
  }
  if (through !== undefined) return { through }
  const lowered = Math.min(Math.floor(psnr ?? 0) - PSNR_MARGIN, 200)
  return lowered >= MIN_PSNR ? { psnr: lowered } : undefined
}

/** Undefined if the noise is as large as the numbers. */
export function ruleForNoise(noise: readonly Noise[]): CompareRule | undefined {
  let rule: CompareRule = {}
  for (const { column, relative = 0, absolute = 0 } of noise) {
    if (relative > MAX_RELATIVE) return undefined
    const closeness = {
      ...(relative > 0 ? { relative: roundUp(relative) } : {}),
      ...(absolute > 0 ? { absolute: roundUp(absolute) } : {})
    }
    rule = widened(rule, column === undefined ? closeness : { columns: { [column]: closeness } })
  }
  return rule
}

/** The next of 1, 2, 5, 10 and so on. */
function roundUp(value: number): number {
  const exponent = Math.floor(Math.log10(value))
  return [1, 2, 5, 10].map(digits => Number(`${digits}e${exponent}`)).find(round => round >= 0.999 * value) ?? value
}

/** A rule that accepts what either accepts. */
export function widened(old: CompareRule, added: CompareRule): CompareRule {
  const columns = new Map(Object.entries(old.columns ?? {}))
  for (const [name, closeness] of Object.entries(added.columns ?? {}))
    columns.set(name, looser(columns.get(name) ?? {}, closeness))
  return {
    ...old,
    ...added,
    ...looser(old, added),
    // for one format, a command that also prints its numbers extends the one that only drops its date
    ...(added.through !== undefined && old.through?.startsWith(added.through) === true && { through: old.through }),
    ...(old.psnr === undefined ? {} : { psnr: Math.min(old.psnr, added.psnr ?? Infinity) }),
    ...(columns.size === 0 ? {} : { columns: Object.fromEntries(columns) })
  }
}

export function looser(a: Closeness, b: Closeness): Closeness {
  const keys = (['relative', 'absolute'] as const).filter(key => (a[key] ?? b[key]) !== undefined)
  return Object.fromEntries(keys.map(key => [key, Math.max(a[key] ?? 0, b[key] ?? 0)]))
}

/** The word must end the name, or be a directory: `log_returns.csv` and `log2fc.tsv` are results. */
const LOG_NAME = /(^|[/_.-])(logs?|stderr|timings?)(\.[a-z0-9]+)?$|(^|\/)logs?\//i

/** Whether a rule may be proposed that ignores this file. Ignoring any other would leave a result unverified. */
export function isNamedLikeLog(file: string): boolean {
  return LOG_NAME.test(file)
}
