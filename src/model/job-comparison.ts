// How a job compares results: by its app's manifest, with the job's own settings on top.
import { type Determinism, type Manifest, resultCheckerOf, usesBuiltinComparator } from './block.ts'
import { globForChunks, rulesForChunks, RUNNER_FILES, runsCommands, STDERR } from './command-results.ts'
import type { CompareRule, CompareRules, CompareSettings } from './comparison.ts'
import { NightshiftError } from './errors.ts'
import type { JobSpec } from './job.ts'
import { settingsWith } from './job-settings.ts'

/** The settings of a job that override its app's manifest. */
export const COMPARISON_SETTINGS = settingsWith('comparison')

export type ComparedSpec = Pick<JobSpec, 'ignoresStderr'> & {
  readonly app: Pick<JobSpec['app'], 'manifest'>
  readonly config: Pick<JobSpec['config'], (typeof COMPARISON_SETTINGS)[number]>
}

/** A manifest's rules apply only where it selects the built-in comparator. */
export function compareRulesOf(manifest: Manifest): CompareRules {
  return usesBuiltinComparator(manifest) ? ((manifest.compare ?? {}) as CompareRules) : {}
}

/** Undefined if all files are compared. Earlier manifests may use the name `check` for something else than a list. */
export function checkedFilesOf({ app: { manifest }, config }: ComparedSpec): readonly string[] | undefined {
  const isDeclared = Array.isArray(manifest.check) && manifest.type === 'app' && mayUseComparator(manifest)
  return config.check ?? (isDeclared ? (manifest.check as string[]) : undefined)
}

function mayUseComparator(manifest: Manifest): boolean {
  return resultCheckerOf(manifest) === undefined && manifest.determinism !== 'none'
}

/** Describes the files that are delivered without having been compared, under any of the job's settings so far. */
export function uncheckedFilesOf(spec: ComparedSpec & Pick<JobSpec, 'revisions'>): readonly string[] {
  const isMap = runsCommands(spec.app.manifest)
  const texts = [...(spec.revisions ?? []), spec.config].flatMap(config => {
    const check = checkedFilesOf({ app: spec.app, config })
    const ignored = Object.entries(config.compare ?? {}).filter(([, { ignore }]) => isMap && ignore === true)
    const others = check === undefined ? [] : [`all ${isMap ? 'output' : 'files'} except ${check.join(', ')}`]
    return [...others, ...ignored.map(([glob]) => glob)]
  })
  return [...new Set(spec.ignoresStderr === true ? [...texts, STDERR] : texts)]
}

/** Rules select `fuzzy`, unless the job states another determinism. */
export function determinismOf({ app, config }: ComparedSpec): Determinism {
  return config.determinism ?? (config.compare === undefined ? app.manifest.determinism : 'fuzzy')
}

/** True if the built-in comparator decides which results are equal. */
export function usesComparator(spec: ComparedSpec): boolean {
  const { app, config, ignoresStderr = false } = spec
  if (config.tolerance !== undefined || config.compare !== undefined || ignoresStderr) return true
  if (checkedFilesOf(spec) !== undefined) return true
  return config.determinism === undefined ? usesBuiltinComparator(app.manifest) : config.determinism === 'fuzzy'
}

/** What the built-in comparator is asked. Where bytes must be equal, it only tells how far results are apart. */
export function compareSettingsOf(spec: ComparedSpec): CompareSettings {
  const { app, config, ignoresStderr = false } = spec
  const declared = compareRulesOf(app.manifest)
  const rules = { ...declared }
  for (const [glob, rule] of Object.entries(config.compare ?? {})) rules[glob] = merged(declared[glob] ?? {}, rule)
  if (ignoresStderr) rules[STDERR] = { ignore: true }
  const check = checkedFilesOf(spec)
  const isMap = runsCommands(app.manifest)
  return {
    ...(check && { check: isMap ? [...check.map(globForChunks), RUNNER_FILES] : check }),
    rules: isMap ? rulesForChunks(rules) : rules,
    tolerance: config.tolerance ?? (determinismOf(spec) === 'fuzzy' ? undefined : 0)
  }
}

function merged(declared: CompareRule, added: CompareRule): CompareRule {
  return { ...declared, ...added, ...(declared.columns && { columns: { ...declared.columns, ...added.columns } }) }
}

/** True if some result files stay out of the output. A `map` delivers them, since it has no logs to put them in. */
export function ignoresFiles(spec: ComparedSpec): boolean {
  return !runsCommands(spec.app.manifest) && Object.values(compareSettingsOf(spec).rules).some(({ ignore }) => ignore)
}

/** @throws NS_E_CONFIG if a job overrides the comparison of an app whose results the comparator does not judge */
export function checkComparisonSettings({ app: { manifest }, config }: ComparedSpec): void {
  const setting = COMPARISON_SETTINGS.find(name => config[name] !== undefined)
  const script = resultCheckerOf(manifest)
  if (setting === undefined || mayUseComparator(manifest)) return
  const why = script === undefined ? 'declares that they cannot be compared' : `checks them with its own ${script}`
  throw new NightshiftError('NS_E_CONFIG', `--${setting} does not apply to results of ${manifest.name}, which ${why}`, {
    remedy: `leave out --${setting}, or set "determinism": "fuzzy" without a comparator in its manifest.json`
  })
}

export function unmatchedChecksError(globs: readonly string[]): NightshiftError {
  return new NightshiftError('NS_E_CONFIG', `no result file matches --check ${globs.join(', ')}`, {
    remedy: 'correct the glob and run it again, since the files that you meant were not compared'
  })
}
