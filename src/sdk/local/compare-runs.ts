import { join } from 'node:path'
import { engineLimits } from '../../coordinator/io/run-engine.ts'
import { compareRulesOf } from '../../data/compare/rules.ts'
import { type ComparedFile, runComparator } from '../../data/compare/run-comparator.ts'
import { type Manifest, usesBuiltinComparator } from '../../model/block.ts'
import {
  type CompareRule,
  type CompareRules,
  DEFAULT_TOLERANCE,
  type Difference,
  proposedTolerance,
  relativeSize
} from '../../model/comparison.ts'
import { type FileRef, resultHash } from '../../model/files.ts'
import { detectIsolation } from '../../runtime/sandbox/isolation.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { openEmbeddedExecutor } from '../../runtime/executors.ts'
import { sandboxFile } from '../../data/blocks/block-directory.ts'

/** The result files of one local run. */
export interface KeptRun {
  readonly dir: string
  readonly files: readonly FileRef[]
}

/** Manifest fields under which an app's runs count as equal. */
export interface Proposal {
  readonly determinism: 'fuzzy' | 'class'
  readonly compare?: CompareRules
}

const TIMEOUT_S = 3600

export function haveSameBytes(a: KeptRun, b: KeptRun): boolean {
  return resultHash({ exitCode: 0, files: a.files }) === resultHash({ exitCode: 0, files: b.files })
}

/** The largest difference of each file from the first run, by the manifest's rules or else by exact content. */
export async function compareRuns(
  manifest: Manifest,
  first: KeptRun,
  others: readonly KeptRun[],
  signal = new AbortController().signal
): Promise<readonly Difference[]> {
  const differing = others.filter(other => !haveSameBytes(first, other))
  if (differing.length === 0) return []
  const filesOf = ({ dir, files }: KeptRun): readonly ComparedFile[] =>
    files.map(file => ({ ...file, ...sandboxFile(file, () => fileBytes(join(dir, file.path), { end: file.size })) }))
  const settings = { rules: compareRulesOf(manifest), tolerance: usesBuiltinComparator(manifest) ? undefined : 0 }
  const executor = await openEmbeddedExecutor('host', { isolation: await detectIsolation(), slots: 1, ready: 0 })
  const run = { id: 'compare', executor, settings, limits: engineLimits(TIMEOUT_S), signal }
  const largest = new Map<string, Difference>()
  try {
    for (const other of differing)
      for (const found of (await runComparator(run, filesOf(first), filesOf(other))).largest)
        if (relativeSize(found) >= relativeSize(largest.get(found.file) ?? found)) largest.set(found.file, found)
  } finally {
    await executor.close()
  }
  return [...largest.values()]
}

/** Leaving out any other file would leave a result unverified. */
const LOG_NAME = /(^|[^a-z])(logs?|stderr|timings?)([^a-z]|$)/i
/** Other chunks will differ by more than this one. */
const PSNR_MARGIN = 3

/** Rules that accept these differences, added to the manifest's own. Undefined if some difference needs too much. */
export function proposeRules(manifest: Manifest, differences: readonly Difference[]): Proposal | undefined {
  const compare: CompareRules = { ...compareRulesOf(manifest) }
  for (const difference of differences.toSorted((a, b) => relativeSize(a) - relativeSize(b) || 0)) {
    const rule = ruleFor(difference)
    if (rule === undefined) return undefined
    // a number in a name is probably that of the chunk
    const glob = difference.file.replaceAll(/[*?[{\\]/g, '\\$&').replaceAll(/\d+(?=.*\.)/g, '*')
    compare[glob] = { ...compare[glob], ...rule }
  }
  return { determinism: 'fuzzy', compare: differences.length === 0 ? { '*': { tolerance: 0 } } : compare }
}

function ruleFor(difference: Difference): CompareRule | undefined {
  const tolerance = proposedTolerance(difference)
  if (LOG_NAME.test(difference.file)) return { ignore: true }
  if (tolerance === undefined) return undefined
  if (difference.psnr === undefined || tolerance === DEFAULT_TOLERANCE) return { tolerance }
  return { psnr: Math.floor(difference.psnr) - PSNR_MARGIN }
}
