import { ignoredFileTest } from '../../data/compare/rules.ts'
import { runComparator } from '../../data/compare/run-comparator.ts'
import { type ComparedFile, type ThroughSandbox } from '../../data/compare/through.ts'
import { hasShell } from '../../model/block.ts'
import type { FileRef } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import type { ChunkStore } from '../../model/services.ts'
import type { ClaimChecked, ResultsChecked } from '../events.ts'
import type { Job } from '../job-state.ts'
import { compareSettingsOf } from '../../model/job-comparison.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { engineLimits } from './run-engine.ts'
import { runBlock } from './run-block.ts'
import { appLimits, specOfApp } from '../scheduling/task.ts'
import type { CoordinatorEffect } from '../effects.ts'
import { blobInputs } from '../../data/blocks/task-inputs.ts'
import { currentAppIndex } from '../job-app.ts'
import type { StepContent } from './content/job-locks.ts'
import { filesOfClaim } from '../billing/back-pay.ts'
import { specWithSettings } from '../job-settings.ts'
import type { BackPayClaim } from '../state.ts'
import { comparesContent } from '../verification/comparability.ts'

/** Starting the comparator may take longer than a very short task. */
const MIN_TIMEOUT_S = 60

/**
 * Compares two stored results with the built-in comparator. A job that demands equal bytes uses it too, with no
 * tolerance, to learn how far they are apart.
 */
export async function compareStoredResults(
  io: CoordinatorIo,
  job: Job,
  store: ChunkStore,
  chunk: number,
  [baseline = [], other = []]: readonly (readonly FileRef[])[],
  signal: AbortSignal
): Promise<Pick<ResultsChecked, 'verdict' | 'text' | 'comparison'>> {
  const { id, spec } = job.record
  const executor = io.executors.get('host')
  if (executor === undefined) return { text: 'it has no sandbox for programs of the machine' }
  const settings = compareSettingsOf(spec)
  const limits = engineLimits(Math.max(MIN_TIMEOUT_S, spec.config.taskTimeout))
  return await io.locks.withStep(id, store, async printed => {
    const sandbox = throughSandbox(io, job, chunk, printed, signal)
    const run = { id: `${id}-compare-${chunk}`, executor, sandbox, settings, limits, signal }
    const comparison = await runComparator(run, await withContent(store, baseline), await withContent(store, other))
    const severity = comparison.largest[0]?.severity ?? 'yes'
    return { verdict: severity === 'different' ? 'no' : severity, comparison }
  })
}

async function withContent(store: ChunkStore, files: readonly FileRef[]): Promise<readonly ComparedFile[]> {
  return (await blobInputs(files, store)).map((input, i) => ({ ...input, sha256: files[i]?.sha256 ?? '' }))
}

function throughSandbox(
  io: CoordinatorIo,
  { record, chunks }: Job,
  chunk: number,
  printed: StepContent,
  signal: AbortSignal
): ThroughSandbox | string {
  const { id } = record
  const spec = specOfApp(record.spec, chunks[chunk]?.app ?? currentAppIndex(record.spec))
  const { platform } = spec.app.manifest
  if (!hasShell(platform)) return `an app on ${platform} has no shell`
  if (!io.executors.has(platform)) return `this coordinator has no platform ${platform}`
  const taskId = `${id}-through-${chunk}`
  const limits = appLimits(spec)
  return {
    run: async (extraInputs, collect) =>
      await runBlock(io, {
        id: taskId,
        isThrough: true,
        block: spec.app,
        images: spec.images,
        input: { directory: 'TASK_DIR', files: [] },
        output: 'TASK_RESULTS_DIR',
        extraInputs,
        env: { kind: 'app', params: spec.params.app, jobId: id, taskId },
        limits: { ...limits, wallMs: Math.max(limits.wallMs, MIN_TIMEOUT_S * 1000) },
        signal,
        collect
      }),
    keep: async ({ path, data }) => {
      const { size, sha256 } = await printed.put(data, { signal })
      return { path, size, sha256, content: await printed.store.content(sha256) }
    }
  }
}

const MAX_LOGGED_FILES = 16

/** Adds the files that an app leaves out of verification to the chunk's log. */
export async function logIgnoredFiles(
  io: CoordinatorIo,
  job: Job,
  { attempt, worker, files }: Extract<CoordinatorEffect, { readonly kind: 'log-ignored-files' }>
): Promise<void> {
  const isIgnored = ignoredFileTest(job.record.spec)
  for (const { path, size, sha256 } of files.filter(file => isIgnored(file.path)).slice(0, MAX_LOGGED_FILES)) {
    const parts: Uint8Array[] = []
    let bytes = 0
    for await (const part of io.storage.of(job).read(sha256)) {
      parts.push(Buffer.from(part))
      bytes += part.length
      if (bytes >= LIMITS.attemptLogBytes) break
    }
    const head = Buffer.concat(parts).subarray(0, LIMITS.attemptLogBytes)
    const text = head.includes(0) ? '' : head.toString()
    const cut = text === '' || head.length < size ? `, ${size} bytes in all` : ''
    io.logs.add(attempt, worker, 'stdout', `\n--- ${path} (unverified${cut}) ---\n${text}`)
  }
}

/** Compares a rejected result with the accepted one again, under the rules that the claim names. */
export async function checkClaim(io: CoordinatorIo, claim: BackPayClaim, signal: AbortSignal): Promise<ClaimChecked> {
  const differs = { kind: 'claim-checked', agrees: false } as const
  const rulesJob = io.state.jobs.get(claim.rules?.jobId ?? '')
  if (rulesJob === undefined) return differs
  const spec = specWithSettings(rulesJob.record.spec, claim.rules?.settings ?? {})
  const job = { ...rulesJob, record: { ...rulesJob.record, spec } }
  if (!comparesContent(job)) return differs
  for (const { sha256 } of filesOfClaim(claim))
    if (!(await io.blobs.has(sha256))) return { ...differs, text: 'its files are gone' }
  const results = [claim.accepted, claim.files]
  const { verdict, text } = await compareStoredResults(io, job, io.blobs, claim.attempt.chunk, results, signal)
  return { ...differs, agrees: verdict === 'yes', ...(text === undefined ? {} : { text }) }
}
