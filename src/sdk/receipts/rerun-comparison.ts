import { posix } from 'node:path'
import type { JobRecipe } from '../../coordinator/io/job-receipt.ts'
import { correctedCommand, isReleasedDateFilter } from '../../data/compare/released-commands.ts'
import { checkCompareRules, checkJobRules, ruleFinder } from '../../data/compare/rules.ts'
import type { Manifest } from '../../model/block.ts'
import type { CompareSettings } from '../../model/comparison.ts'
import { type FileRef, resultHash } from '../../model/files.ts'
import { compareRulesOf, compareSettingsOf, usesComparator } from '../../model/job-comparison.ts'
import { THROUGH_COMMANDS, throughCommandOf } from '../../model/through-commands.ts'
import type { ChunkLine } from '../../verification/job-receipt.ts'
import type { Capability } from '../approval/capabilities.ts'
import type { KeptRun } from '../local/compare-runs.ts'

// A receipt has only the hashes of results. To compare a rerun by content, the job's outputs must supply the files.

/** The job's outputs, whose hashes have been checked against the receipt. */
export interface Outputs {
  readonly dir: string
  readonly files: readonly FileRef[]
}

/**
 * How the job compared results by content, if it did.
 * @throws NS_E_MANIFEST_INVALID or NS_E_CONFIG for invalid rules, since anyone can sign a receipt
 */
export function contentSettingsOf(recipe: JobRecipe): CompareSettings | undefined {
  if (!usesComparator(recipe)) return undefined
  checkCompareRules(recipe.app.manifest)
  checkJobRules(recipe)
  return compareSettingsOf(recipe)
}

/**
 * A receipt's commands could make any two files look equal. Those of the user's own app and the tested ones are known.
 */
export function throughCapabilities({ rules }: CompareSettings, own: Manifest | undefined): readonly Capability[] {
  const known = new Set([
    ...Object.values(own === undefined ? {} : compareRulesOf(own)).map(({ through }) => through),
    ...Object.entries(THROUGH_COMMANDS).flatMap(([format, { commands }]) => [
      throughCommandOf(format),
      ...Object.values<string>(commands)
    ])
  ])
  const unknown = Object.values(rules).filter(
    ({ through }) =>
      through !== undefined &&
      !known.has(through) &&
      !known.has(correctedCommand(through)) &&
      !isReleasedDateFilter(through)
  )
  return unknown.map(({ through }) => ({
    id: 'through',
    risk: `compares results through the command ${JSON.stringify(through)}: it could hide any difference`
  }))
}

/**
 * Finds the result that the job accepted for a chunk among its outputs.
 * @param rerun the files of the rerun, whose paths that result must have
 * @returns undefined if the outputs do not hold that result as it was
 */
export function acceptedResult(
  { dir, files: outputs }: Outputs,
  { chunk, resultHash: accepted }: ChunkLine,
  { chunks, settings }: { readonly chunks: number; readonly settings: CompareSettings },
  rerun: readonly FileRef[]
): KeptRun | undefined {
  const ruleOf = ruleFinder(settings)
  const byPath = new Map(outputs.map(file => [file.path, file]))
  const number = String(chunk).padStart(String(chunks - 1).length, '0')
  const storedAs = new Map<string, string>()
  const files: FileRef[] = []
  for (const { path } of rerun) {
    // a name that several chunks use gets the chunk's number
    const extension = posix.extname(path)
    const output =
      byPath.get(path) ?? byPath.get(`${path.slice(0, path.length - extension.length)}_${number}${extension}`)
    if (output === undefined && ruleOf(path).ignore === true) continue
    if (output === undefined) return undefined
    storedAs.set(path, output.path)
    files.push({ ...output, path })
  }
  // ignored files are not delivered, and without them the hash cannot be checked
  const isSame = files.length < rerun.length || resultHash({ exitCode: 0, files }) === accepted
  return isSame ? { dir, files, storedAs } : undefined
}
