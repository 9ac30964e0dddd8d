import { Value } from '@sinclair/typebox/value'
import { hasShell, type Manifest } from '../../model/block.ts'
import {
  CheckedFilesSchema,
  type CompareRule,
  CompareRulesSchema,
  type CompareSettings
} from '../../model/comparison.ts'
import { asNightshiftError, errorMessage, NightshiftError } from '../../model/errors.ts'
import {
  checkedFilesOf,
  type ComparedSpec,
  compareRulesOf,
  compareSettingsOf,
  ignoresFiles
} from '../../model/job-comparison.ts'
import { globTest } from './globs.ts'

/**
 * Returns the rule for a result file. A glob without a slash matches the file's name in any directory. Where several
 * match, the longer one overrides: the order of keys is not part of an app's hash.
 */
export function ruleFinder({ rules, tolerance }: CompareSettings): (path: string) => CompareRule {
  const compiled = Object.entries(rules)
    .sort(([a], [b]) => a.length - b.length || (a < b ? -1 : 1))
    .map(([glob, rule]) => ({ rule, matches: globTest(glob) }))
  return path => {
    let found: CompareRule = {}
    for (const { rule, matches } of compiled) if (matches(path)) found = overridden(found, rule)
    if (found.rounding === true && found.tolerance === 0) found = { ...found, tolerance: undefined }
    if (tolerance === undefined) return found
    if (tolerance === 0) return { tolerance, ignore: found.ignore, through: found.through }
    return { ...found, tolerance, psnr: found.psnr === undefined ? undefined : Math.min(found.psnr, psnrOf(tolerance)) }
  }
}

export function comparedFileTest(settings: CompareSettings): (path: string) => boolean {
  const [ruleOf, checks] = [ruleFinder(settings), settings.check?.map(globTest)]
  return path => ruleOf(path).ignore !== true && checks?.some(matches => matches(path)) !== false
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
  const check = checkedFilesOf({ app: { manifest }, config: {} })
  if (check !== undefined && !Value.Check(CheckedFilesSchema, check))
    throw new NightshiftError('NS_E_MANIFEST_INVALID', `"check" of ${manifest.name} is no list of 1 to 32 globs`, {
      remedy: 'write it like ["*.csv", "model.pt"]'
    })
  try {
    const error = Value.Errors(CompareRulesSchema, rules).First()
    if (error !== undefined) throw new Error(`${error.path.replaceAll('~1', '/').slice(1)} ${error.message}`.trim())
    if (!hasShell(manifest.platform) && Object.values(rules).some(({ through }) => through !== undefined))
      throw new Error(`"through" needs a shell, which an app on ${manifest.platform} does not have`)
    comparedFileTest({ rules, check })
  } catch (error) {
    throw new NightshiftError(
      'NS_E_MANIFEST_INVALID',
      `"compare" of ${manifest.name} is invalid: ${errorMessage(error)}`,
      { remedy: 'write it like {"*.csv": {"tolerance": 1e-4}, "*.mp4": {"psnr": 30}, "*.log": {"ignore": true}}' }
    )
  }
}

/** @throws NS_E_CONFIG if the rules that a job adds to those of its app cannot be applied */
export function checkJobRules({ app, config: { compare, check } }: ComparedSpec): void {
  if ((compare ?? check) === undefined) return
  try {
    checkCompareRules({ ...app.manifest, determinism: 'fuzzy', comparator: undefined, compare, check })
  } catch (error) {
    const { message, remedy } = asNightshiftError(error)
    throw new NightshiftError('NS_E_CONFIG', message, { remedy })
  }
}
