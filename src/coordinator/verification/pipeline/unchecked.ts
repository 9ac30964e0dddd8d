// Settings under which a comparison says nothing: a glob of `check` that matches no file, and a blind rule.
import { unmatchedGlobs } from '../../../data/compare/globs.ts'
import { comparedFileTest } from '../../../data/compare/rules.ts'
import { globForChunks, isCommandOutput, runsCommands } from '../../../model/command-results.ts'
import type { FileRef } from '../../../model/files.ts'
import { checkedFilesOf, compareSettingsOf, usesComparator } from '../../../model/job-comparison.ts'
import type { Chunk, Job, JobRecord } from '../../job-state.ts'

const MAX_REMAINDERS = 4096

/** A glob may match files that only some chunks write, so it is unmatched until any result has one. */
export function noteCheckedFiles({ record }: Job, files: readonly FileRef[]): void {
  const globs = record.unmatchedChecks ?? checkedFilesOf(record.spec)
  if (globs === undefined || record.unmatchedChecks?.length === 0) return
  record.unmatchedChecks = runsCommands(record.spec.app.manifest)
    ? unmatchedGlobs(
        globs,
        files.filter(({ path }) => isCommandOutput(path)),
        globForChunks
      )
    : unmatchedGlobs(globs, files)
}

/** False if the job's rules leave nothing of this result to compare, so that any other would have agreed with it. */
export function hasComparedContent({ record, live }: Job, { index }: Chunk, files: readonly FileRef[]): boolean {
  if (files.length === 0 || !usesComparator(record.spec)) return true
  const isCompared = comparedFileTest(compareSettingsOf(record.spec))
  return files.some(({ path }) => isCompared(path)) && !live.blindChunks.has(index)
}

/** See `Comparison.remainders`. */
export function noteRemainder({ record, live }: Job, { index }: Chunk, glob: string, sha256: string): void {
  const key = `${glob} ${sha256}`
  const other = live.remainders.get(key) ?? index
  if (live.remainders.size < MAX_REMAINDERS) live.remainders.set(key, other)
  if (other === index) return
  const added = [other, index].filter(chunk => !live.blindChunks.has(chunk))
  for (const chunk of added) live.blindChunks.add(chunk)
  record.blindRule = {
    glob,
    example: [other, index],
    ...record.blindRule,
    chunks: (record.blindRule?.chunks ?? 0) + added.length
  }
}

/** How many of the compared chunks agreed in nothing that is their own. */
export function blindChunks({ blindRule, unmatchedChecks = [], spec }: JobRecord): number {
  return unmatchedChecks.length === checkedFilesOf(spec)?.length ? Infinity : (blindRule?.chunks ?? 0)
}

export function uncheckedWarnings({ blindRule, unmatchedChecks = [] }: JobRecord): readonly string[] {
  const warnings: string[] = []
  if (unmatchedChecks.length > 0) warnings.push(`no result file has matched --check ${unmatchedChecks.join(', ')}`)
  if (blindRule !== undefined)
    warnings.push(
      `the rules make ${blindRule.glob} of chunks ${blindRule.example.join(' and ')} equal, although the files ` +
        'differ. Such chunks do not count as compared. Unless they have the same answer, ' +
        'the rules leave out the result'
    )
  return warnings
}
