import { Value } from '@sinclair/typebox/value'
import { posix } from 'node:path'
import { pathPattern } from '../../fs/path-pattern.ts'
import { hasShell, type Manifest } from '../../model/block.ts'
import { type CompareRule, CompareRulesSchema, type CompareSettings } from '../../model/comparison.ts'
import { asNightshiftError, errorMessage, NightshiftError } from '../../model/errors.ts'
import { type ComparedSpec, compareRulesOf, compareSettingsOf, ignoresFiles } from '../../model/job-comparison.ts'

/**
 * Returns the rule for a result file. A glob without a slash matches the file's name in any directory. Where several
 * match, the longer one overrides: the order of keys is not part of an app's hash.
 */
export function ruleFinder({ rules, tolerance }: CompareSettings): (path: string) => CompareRule {
  const compiled = Object.entries(rules)
    .sort(([a], [b]) => a.length - b.length || (a < b ? -1 : 1))
    .map(([glob, rule]) => ({ rule, isPath: glob.includes('/'), matches: pathPattern(glob, { hidden: true }) }))
  return path => {
    let found: CompareRule = {}
    for (const { rule, isPath, matches } of compiled)
      if (matches(isPath ? path : posix.basename(path))) found = overridden(found, rule)
    if (tolerance === undefined) return found
    if (tolerance === 0) return { tolerance, ignore: found.ignore, through: found.through }
    return { ...found, tolerance, psnr: found.psnr === undefined ? undefined : Math.min(found.psnr, psnrOf(tolerance)) }
  }
}

/** A file's tolerances are replaced together, and those of its columns one by one. */
function overridden(general: CompareRule, specific: CompareRule): CompareRule {
  const { relative: _, absolute: __, ...withoutCloseness } = general
  const replacesCloseness = (specific.tolerance ?? specific.relative ?? specific.absolute) !== undefined
  const columns = general.columns === undefined ? {} : { columns: { ...general.columns, ...specific.columns } }
  return { ...(replacesCloseness ? withoutCloseness : general), ...specific, ...columns }
}

/** For media, a tolerance is the RMS error of a region as a share of the peak value. */
export function psnrOf(tolerance: number): number {
  return -20 * Math.log10(tolerance)
}

/** Whether a result file is left out of verification, and so out of the output. */
export function ignoredFileTest(spec: ComparedSpec): (path: string) => boolean {
  if (!ignoresFiles(spec)) return () => false
  const ruleOf = ruleFinder(compareSettingsOf(spec))
  return path => ruleOf(path).ignore === true
}

/** @throws NS_E_MANIFEST_INVALID */
export function checkCompareRules(manifest: Manifest): void {
  const rules = compareRulesOf(manifest)
  try {
    const error = Value.Errors(CompareRulesSchema, rules).First()
    if (error !== undefined) throw new Error(`${error.path.replaceAll('~1', '/').slice(1)} ${error.message}`.trim())
    if (!hasShell(manifest.platform) && Object.values(rules).some(({ through }) => through !== undefined))
      throw new Error(`"through" needs a shell, which an app on ${manifest.platform} does not have`)
    ruleFinder({ rules })
  } catch (error) {
    throw new NightshiftError(
      'NS_E_MANIFEST_INVALID',
      `"compare" of ${manifest.name} is invalid: ${errorMessage(error)}`,
      { remedy: 'write it like {"*.csv": {"tolerance": 1e-4}, "*.mp4": {"psnr": 30}, "*.log": {"ignore": true}}' }
    )
  }
}

/** @throws NS_E_CONFIG if the rules that a job adds to those of its app cannot be applied */
export function checkJobRules({ app, config: { compare } }: ComparedSpec): void {
  if (compare === undefined) return
  try {
    checkCompareRules({ ...app.manifest, determinism: 'fuzzy', comparator: undefined, compare })
  } catch (error) {
    const { message, remedy } = asNightshiftError(error)
    throw new NightshiftError('NS_E_CONFIG', message, { remedy })
  }
}
