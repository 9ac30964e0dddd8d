import { buffer } from 'node:stream/consumers'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { sandboxFile } from '../../data/blocks/block-directory.ts'
import { likelyCause } from '../../data/blocks/nondeterminism.ts'
import { unmatchedGlobs } from '../../data/compare/globs.ts'
import { check, compare, type ResultCheckerOutcome, type RunChecker } from '../../data/blocks/result-checker.ts'
import { CHECKER_EXIT, isWarmApp, type Manifest, resultCheckerOf, usesBuiltinComparator } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { comparePaths } from '../../model/paths.ts'
import type { TaskOutcome } from '../../model/task.ts'
import { fileSha256 } from '../../fs/file-hash.ts'
import { removeDirectory } from '../../fs/remove-tree.ts'
import type { BlockSandbox, SandboxResult, SandboxRun } from './block-sandbox.ts'
import type { Frontend } from '../frontend.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { type OverwriteOptions, requireFreeDirectory } from '../results/output-conflicts.ts'
import { copyResult, ensureOutputSubdir, TEST_OWNER } from '../results/result-directory.ts'
import { haveSameBytes, type KeptRun, withRunComparer } from './compare-runs.ts'
import {
  acceptingRules,
  declaredDifferences,
  type Proposal,
  type RunsToCompare,
  tightenedRules
} from './propose-rules.ts'
import { checkedFilesOf, compareRulesOf } from '../../model/job-comparison.ts'
import { type CompareRules, relativeSize } from '../../model/comparison.ts'
import { EXACT_RULES } from '../../model/proposed-rules.ts'
import type { MachineVariant } from './machine-variants.ts'
import { describeDifference } from '../../model/difference-text.ts'
import type { FileRef } from '../../model/files.ts'
import { createTestScratch } from './test-scratch.ts'

/** The outcome of running a block repeatedly on the same input. */
interface RepeatedRuns {
  readonly first: SandboxResult
  /** the first failed run, in which case nothing is compared */
  readonly failure?: Extract<TaskOutcome, { ok: false }>
  /** violations of the declared determinism */
  readonly problems: readonly string[]
  /** differences that only another kind of machine would show */
  readonly machineDifferences?: readonly string[]
  readonly proposal?: Proposal | undefined
  /** rules that accept the runs as the manifest's do, but less else */
  readonly tighter?: CompareRules | undefined
}

/** Delay before the last run, so that timestamps with one-second resolution differ between runs. */
export const CLOCK_TICK_MS = 1100

/**
 * Runs a block `times` times on the same input and checks its declared determinism: identical bytes for `bitwise` and
 * `class`, otherwise the verdict of its comparator or checker. `none` always passes.
 * @param given only the first run's files and logs are kept
 * @param variants each is one more run
 */
export async function runRepeatedly(
  frontend: Frontend,
  sandbox: BlockSandbox,
  manifest: Manifest,
  given: SandboxRun & OverwriteOptions,
  times: number,
  signal?: AbortSignal,
  variants: readonly MachineVariant[] = []
): Promise<RepeatedRuns> {
  const { out, onLog: _, ...quiet } = given
  if (out !== undefined) await requireFreeDirectory(await ensureOutputSubdir(out, '.'), TEST_OWNER, given)
  const scratch = await createTestScratch()
  const runs: KeptRun[] = []
  try {
    let first: SandboxResult | undefined
    for (let i = 0; i < times; i++) {
      if (i > 0 && i === times - 1) await delay(CLOCK_TICK_MS, undefined, { signal })
      const dir = join(scratch, String(i))
      // the last of several runs is cold, so that warm and cold results are compared
      const isWarm = isWarmApp(manifest) && (i === 0 || i < times - 1)
      const result = await sandbox.run({ ...(i === 0 ? given : quiet), out: dir, isWarm }, signal)
      first ??= result
      if (!result.outcome.ok) return { first, failure: result.outcome, problems: [] }
      runs.push({ dir, files: await withHashes(dir, result.files) })
    }
    if (first === undefined) throw new RangeError('a block must run at least once')
    const [baseline, ...repeats] = runs as [KeptRun, ...KeptRun[]]
    if (manifest.type !== 'app' || manifest.determinism === 'none' || resultCheckerOf(manifest) !== undefined)
      return { first, problems: await problemsOf(sandbox, manifest, given, runs, signal) }
    const varied: KeptRun[] = []
    for (const [i, variant] of variants.entries()) {
      const dir = join(scratch, `variant-${i}`)
      const { outcome, files } = await sandbox.run({ ...quiet, out: dir, variant }, signal)
      if (outcome.ok) varied.push({ dir, files: await withHashes(dir, files) })
      else frontend.say(`warning: a run with other numeric kernels failed, and is not compared: ${outcome.message}`)
    }
    const others = [...repeats, ...varied]
    const compared = await withRunComparer(
      sandbox.through,
      signal,
      async comparer => await compareByContent({ manifest, compare: comparer, baseline, others }, repeats)
    )
    return { first, ...compared }
  } finally {
    const [kept] = runs
    try {
      // Copy only after comparing, because saving may rename files.
      if (out !== undefined && kept !== undefined) await copyResult(frontend, kept.dir, kept.files, out, given)
    } finally {
      await removeDirectory(scratch)
    }
  }
}

/** @param repeats those of the other runs that had the same kernels */
async function compareByContent(
  runs: RunsToCompare,
  repeats: readonly KeptRun[]
): Promise<Omit<RepeatedRuns, 'first'>> {
  const { manifest, baseline, others } = runs
  const globs = checkedFilesOf({ app: { manifest }, config: {} })
  const unmatched = unmatchedGlobs(globs ?? [], baseline.files)
  if (unmatched.length > 0) return { problems: [`no result file matches ${unmatched.join(', ')} of "check"`] }
  if (others.every(other => haveSameBytes(baseline, other))) return { problems: [] }
  const differences = await declaredDifferences(runs)
  const bySize = differences.toSorted((a, b) => relativeSize(a) - relativeSize(b) || 0)
  const described = [...new Map(bySize.map(it => [it.file, describeDifference(it)])).values()].slice(0, MAX_PROBLEMS)
  const isRepeatable =
    globs === undefined
      ? repeats.every(other => haveSameBytes(baseline, other))
      : (await declaredDifferences({ ...runs, others: repeats })).length === 0
  const isFuzzy = usesBuiltinComparator(manifest)
  if (!isFuzzy && globs !== undefined && differences.length === 0) return { problems: [] }
  const isAccepted = isFuzzy && differences.length === 0
  const accepting = isAccepted ? compareRulesOf(manifest) : await acceptingRules(runs)
  // equal content needs no tolerance
  const isSameContent = !isFuzzy && differences.length === 0
  const rules = isSameContent ? EXACT_RULES : accepting && (await tightenedRules(runs, accepting))
  if (isAccepted) return { problems: [], tighter: rules === accepting ? undefined : rules }
  const byClass = isRepeatable ? ({ determinism: 'class' } as const) : undefined
  const proposal: Proposal | undefined = rules === undefined ? byClass : { determinism: 'fuzzy', compare: rules }
  if (isFuzzy || (globs !== undefined && !isRepeatable)) return { problems: described, proposal }
  if (!isRepeatable) return { problems: await differencesOf([baseline, ...repeats]), proposal }
  return {
    problems: [],
    machineDifferences: described.length > 0 ? described : [describeDifference(undefined)],
    proposal
  }
}

export async function withHashes(dir: string, files: SandboxResult['files']): Promise<KeptRun['files']> {
  const all: KeptRun['files'][number][] = []
  // Sequential: each hash takes a file descriptor and 2 MiB, and an app may write 100,000 files.
  for (const file of files) all.push({ ...file, sha256: await fileSha256(pathIn(dir, file)) })
  return all.sort((a, b) => comparePaths(a.path, b.path))
}

function pathIn(dir: string, { path }: { readonly path: string }): string {
  return join(dir, ...path.split('/'))
}

async function problemsOf(
  sandbox: BlockSandbox,
  manifest: Manifest,
  given: SandboxRun,
  runs: readonly KeptRun[],
  signal?: AbortSignal
): Promise<readonly string[]> {
  if (manifest.type === 'app' && manifest.determinism === 'none') return []
  const script = resultCheckerOf(manifest)
  if (script === undefined) return await differencesOf(runs)
  const run: RunChecker = async extraInputs => {
    const { out: _, ...rest } = given
    return (await sandbox.run({ ...rest, checker: script, extraInputs }, signal)).outcome
  }
  const [first, ...others] = runs.map(({ dir, files }) =>
    files.map(file => sandboxFile(file, () => fileBytes(pathIn(dir, file), { end: file.size })))
  )
  if (first === undefined) return []
  const problems: (string | undefined)[] = []
  if (manifest.determinism === 'self-checked') {
    for (const [i, files] of [first, ...others].entries())
      problems.push(problemOf(await check(run, files), script, `finds the result of run ${i + 1} wrong`))
  } else {
    problems.push(problemOf(await compare(run, first, first), script, 'reports that a result differs from itself'))
    for (const [i, files] of others.entries())
      problems.push(
        problemOf(await compare(run, first, files), script, `finds the results of runs 1 and ${i + 2} different`)
      )
  }
  return problems.filter(problem => problem !== undefined)
}

function problemOf({ verdict, text = '' }: ResultCheckerOutcome, script: string, no: string): string | undefined {
  if (verdict === 'yes') return undefined
  if (verdict === 'no') return `${script} ${no}`
  return (
    `${script} gives no verdict (${text}); ` +
    `it must exit with ${CHECKER_EXIT.yes} for yes and ${CHECKER_EXIT.no} for no`
  )
}

const MAX_PROBLEMS = 10

/** The files that differ between the first run and any other, each with a probable cause. */
async function differencesOf([first, ...others]: readonly KeptRun[]): Promise<readonly string[]> {
  if (first === undefined) return []
  const found = new Map<string, string>()
  for (const other of others) {
    const both = [first, other].map(({ files }) => new Map(files.map(file => [file.path, file])))
    for (const path of new Set([...first.files, ...other.files].map(file => file.path))) {
      const [a, b] = both.map(files => files.get(path))
      if (found.has(path) || (a !== undefined && a.sha256 === b?.sha256)) continue
      found.set(
        path,
        a === undefined || b === undefined
          ? 'exists in some runs only: name result files after CHUNK_NUMBER, not random values or the time'
          : 'differs, probably in ' + likelyCause(await headOf(first, a), await headOf(other, b), Date.now() / 1000)
      )
    }
  }
  const problems = [...found].map(([path, problem]) => `${path} ${problem}`)
  return problems.length <= MAX_PROBLEMS
    ? problems
    : [...problems.slice(0, MAX_PROBLEMS), `and ${problems.length - MAX_PROBLEMS} more files`]
}

/** This much of each file is searched for a cause. */
const SEARCHED_BYTES = 256 * 1024

const headOf = async ({ dir }: KeptRun, file: FileRef): Promise<Buffer> =>
  await buffer(fileBytes(pathIn(dir, file), { end: SEARCHED_BYTES - 1 }))

export function notDeterministic(manifest: Manifest, problems: readonly string[], runs: number): NightshiftError {
  const { name, version, determinism } = manifest
  return new NightshiftError(
    'NS_E_NOT_DETERMINISTIC',
    `${name}@${version} says that its determinism is "${determinism}", ` +
      `but ${runs} runs of one chunk do not agree: ${problems.join('; ')}`,
    {
      remedy:
        resultCheckerOf(manifest) === undefined
          ? 'remove the cause; or say in manifest.json how its results are to be checked (docs/comparing.md), ' +
            'for which "app test --repeat 3" proposes a setting. "app push --no-self-test" pushes it as it is'
          : 'correct the script that checks its results (docs/apps.md); "app push --no-self-test" pushes it as it is'
    }
  )
}
