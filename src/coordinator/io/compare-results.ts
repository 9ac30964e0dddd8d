import { compareRulesOf, ignoredFileTest } from '../../data/compare/rules.ts'
import { type ComparedFile, runComparator } from '../../data/compare/run-comparator.ts'
import type { FileRef } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import type { ResultsChecked } from '../events.ts'
import type { Job } from '../job-state.ts'
import { comparesContent } from '../verification/comparability.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { engineLimits } from './run-engine.ts'
import type { CoordinatorEffect } from '../effects.ts'
import { blobInputs } from '../../data/blocks/task-files.ts'

/** Starting the comparator may take longer than a very short task. */
const MIN_TIMEOUT_S = 60

/**
 * Compares two stored results with the built-in comparator. A job that demands equal bytes uses it too, with no
 * tolerance, to learn how far they are apart.
 */
export async function compareStoredResults(
  io: CoordinatorIo,
  job: Job,
  chunk: number,
  [baseline = [], other = []]: readonly (readonly FileRef[])[],
  signal: AbortSignal
): Promise<Pick<ResultsChecked, 'verdict' | 'text' | 'comparison'>> {
  const { id, spec } = job.record
  const executor = io.executors.get('host')
  if (executor === undefined) return { text: 'it has no sandbox for programs of the machine' }
  const withContent = async (files: readonly FileRef[]): Promise<readonly ComparedFile[]> =>
    (await blobInputs(files, io.blobs)).map((input, i) => ({ ...input, sha256: files[i]?.sha256 ?? '' }))
  const settings = {
    rules: compareRulesOf(spec.app.manifest),
    tolerance: comparesContent(job) ? spec.config.tolerance : 0
  }
  const limits = engineLimits(Math.max(MIN_TIMEOUT_S, spec.config.taskTimeout))
  const run = { id: `${id}-compare-${chunk}`, executor, settings, limits, signal }
  const comparison = await runComparator(run, await withContent(baseline), await withContent(other))
  const severity = comparison.largest[0]?.severity ?? 'yes'
  return { verdict: severity === 'different' ? 'no' : severity, comparison }
}

const MAX_LOGGED_FILES = 16

/** Adds the files that an app leaves out of verification to the chunk's log. */
export async function logIgnoredFiles(
  io: CoordinatorIo,
  job: Job,
  { attempt, worker, files }: Extract<CoordinatorEffect, { readonly kind: 'log-ignored-files' }>
): Promise<void> {
  const isIgnored = ignoredFileTest(job.record.spec.app.manifest)
  for (const { path, size, sha256 } of files.filter(file => isIgnored(file.path)).slice(0, MAX_LOGGED_FILES)) {
    const parts: Uint8Array[] = []
    for await (const part of io.blobs.open(sha256, { end: Math.min(size, LIMITS.attemptLogBytes) }))
      parts.push(Buffer.from(part))
    const head = Buffer.concat(parts)
    const text = head.includes(0) ? '' : head.toString()
    const cut = text === '' || head.length < size ? `, ${size} bytes in all` : ''
    io.logs.add(attempt, worker, 'stdout', `\n--- ${path} (unverified${cut}) ---\n${text}`)
  }
}
