import { Value } from '@sinclair/typebox/value'
import { posix } from 'node:path'
import { pathPattern } from '../../fs/path-pattern.ts'
import { type Manifest, usesBuiltinComparator } from '../../model/block.ts'
import {
  type CompareRule,
  type CompareRules,
  CompareRulesSchema,
  type CompareSettings
} from '../../model/comparison.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { hasShell } from './through.ts'

/** A manifest's rules apply only where it selects the built-in comparator. */
export function compareRulesOf(manifest: Manifest): CompareRules {
  return usesBuiltinComparator(manifest) ? ((manifest.compare ?? {}) as CompareRules) : {}
}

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

/** Whether an app leaves this result file out of verification, and so out of its output. */
export function ignoredFileTest(manifest: Manifest): (path: string) => boolean {
  const rules = compareRulesOf(manifest)
  if (!Object.values(rules).some(({ ignore }) => ignore === true)) return () => false
  const ruleOf = ruleFinder({ rules })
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
