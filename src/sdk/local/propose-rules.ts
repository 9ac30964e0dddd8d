import { narrowGlob } from '../../data/compare/globs.ts'
import { ruleFinder } from '../../data/compare/rules.ts'
import { checkedFilesOf, compareRulesOf } from '../../model/job-comparison.ts'
import { type Manifest, usesBuiltinComparator } from '../../model/block.ts'
import { type CompareRules, DEFAULT_TOLERANCE, type Difference } from '../../model/comparison.ts'
import {
  dropsLines,
  escapeGlob,
  EXACT_RULES,
  globOf,
  isNamedLikeLog,
  proposedRule,
  ruleForNoise,
  widened,
  withoutNeedlessRounding,
  withProposedRules
} from '../../model/proposed-rules.ts'
import type { KeptRun, RunComparer } from './compare-runs.ts'

/** Manifest fields under which an app's runs count as equal. */
export interface Proposal {
  readonly determinism: 'fuzzy' | 'class'
  readonly compare?: CompareRules
}

export interface RunsToCompare {
  readonly manifest: Manifest
  readonly compare: RunComparer
  readonly baseline: KeptRun
  readonly others: readonly KeptRun[]
}

/** The largest difference of each file in each run, by the manifest's rules or else by exact content. */
export async function declaredDifferences(runs: RunsToCompare): Promise<readonly Difference[]> {
  return await differencesUnder(
    runs,
    compareRulesOf(runs.manifest),
    usesBuiltinComparator(runs.manifest) ? undefined : 0
  )
}

async function differencesUnder(
  { manifest, compare, baseline, others }: RunsToCompare,
  rules: CompareRules,
  tolerance?: number
): Promise<readonly Difference[]> {
  const differences: Difference[] = []
  const settings = { rules, tolerance, check: checkedFilesOf({ app: { manifest }, config: {} }) }
  for (const other of others) differences.push(...(await compare(settings, baseline, other)).largest)
  return differences
}

/** A command comes first, and only its output shows the noise. The last round confirms the rules. */
const MAX_ROUNDS = 5

/** The manifest's rules, with those that accept the runs. Undefined if some difference needs too much. */
export async function acceptingRules(runs: RunsToCompare): Promise<CompareRules | undefined> {
  const paths = runs.baseline.files.map(({ path }) => path)
  const propose: typeof proposedRule = difference => {
    if (isNamedLikeLog(difference.file) && paths.length > 1)
      return { glob: globByName(difference.file), rule: { ignore: true } }
    const proposed = proposedRule(difference)
    return proposed && dropsLines(difference) ? { ...proposed, glob: narrowGlob(difference.file, paths) } : proposed
  }
  let rules = usesBuiltinComparator(runs.manifest) ? compareRulesOf(runs.manifest) : EXACT_RULES
  for (let round = 0; round < MAX_ROUNDS; round++) {
    const differences = await differencesUnder(runs, rules)
    if (differences.length === 0) return withoutNeedlessRounding(rules)
    const widenedRules = withProposedRules(rules, differences, propose)
    if (widenedRules === undefined || JSON.stringify(widenedRules) === JSON.stringify(rules)) break
    rules = widenedRules
  }
  return undefined
}

/** A number in a name is probably that of the chunk. */
function globByName(file: string): string {
  return escapeGlob(file).replaceAll(/\d+(?=.*\.)/g, '*')
}

/** A limit is worth stating if it is this much tighter than the default. */
const MAX_TIGHT_RELATIVE = DEFAULT_TOLERANCE / 10

/** Adds limits for the columns whose measured noise is far below the default, where the rules state none. */
export async function tightenedRules(runs: RunsToCompare, rules: CompareRules): Promise<CompareRules> {
  const ruleOf = ruleFinder({ rules })
  const exact = { relative: 0, absolute: 0 }
  const measuring = Object.entries({ '*': {}, ...rules } as CompareRules).map(([glob, rule]) => [
    glob,
    { ...rule, ...exact, rounding: true }
  ])
  let measured: CompareRules = {}
  const noisy = new Set<string>()
  for (const difference of await differencesUnder(runs, Object.fromEntries(measuring) as CompareRules)) {
    const { tolerance, relative, absolute, columns = {} } = ruleOf(difference.file)
    if ((relative ?? absolute) !== undefined || (tolerance ?? DEFAULT_TOLERANCE) < DEFAULT_TOLERANCE) continue
    const glob = globOf(difference.file)
    for (const noise of difference.noise ?? []) {
      const key = JSON.stringify([glob, noise.column])
      const isStated = noise.column !== undefined && Object.hasOwn(columns, noise.column)
      if (isStated || (noise.relative ?? 1) > MAX_TIGHT_RELATIVE) noisy.add(key)
      else measured = { ...measured, [glob]: widened(measured[glob] ?? {}, ruleForNoise([noise]) ?? {}) }
    }
  }
  let tightened = rules
  for (const [glob, { columns = {}, ...ofFile }] of Object.entries(measured)) {
    const isQuiet = (column?: string): boolean => !noisy.has(JSON.stringify([glob, column]))
    const quiet = Object.fromEntries(Object.entries(columns).filter(([column]) => isQuiet(column)))
    const rule = { ...(isQuiet() ? ofFile : {}), ...(Object.keys(quiet).length > 0 ? { columns: quiet } : {}) }
    if (Object.keys(rule).length > 0) tightened = { ...tightened, [glob]: widened(tightened[glob] ?? {}, rule) }
  }
  // a glob may match files whose noise was not measured
  return tightened === rules || (await differencesUnder(runs, tightened)).length > 0 ? rules : tightened
}
