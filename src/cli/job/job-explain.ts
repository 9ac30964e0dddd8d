import { describeCheckingCost } from '../../model/coverage.ts'
import { STAGING_COST } from '../../model/direct.ts'
import { findCoordinator, noteRemoteCoordinator } from '../../sdk/client/connect.ts'
import type { JobCosts } from '../../coordinator/reports/costs.ts'
import type { AwardedView, Explanation } from '../../coordinator/reports/explain.ts'
import type { JobPlan } from '../../coordinator/reports/plan.ts'
import type { ChainLink } from '../../model/pipeline.ts'
import type { Reason } from '../../model/reasons.ts'
import { type CommandOptions, EXIT, printResult, say } from '../output.ts'
import {
  formatBytes,
  formatDuration,
  formatShortDuration,
  present,
  reasonText,
  roundedAmount
} from '../../util/format.ts'
import { jobStateText, jobStatusText, counted, shortPeer } from '../../model/labels.ts'
import type { JobOptions } from '../../sdk/jobs/options.ts'
import { prepareJob, uploadJob } from '../../sdk/jobs/prepare-job.ts'
import { untilInterrupted } from '../wait-controller.ts'
import { TERMINAL } from '../terminal.ts'
import { approveForCluster } from '../../sdk/approval/unsandboxed.ts'
import { reuseLines } from '../../model/reuse.ts'
import type { MachineView } from '../../coordinator/reports/views.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { sharedAddressRemedy, sharedAddressText } from '../../model/shared-address.ts'
import { tabSupportText } from '../../model/tab-support.ts'
import { downloadMsLeft, downloadText, type JobDownload } from '../../model/download.ts'

interface PlanCommand extends JobOptions, CommandOptions {
  readonly chunks?: number
  readonly explain?: boolean
}

/** `nightshift job plan`: uploads the job's content so that it can be counted, but does not submit the job. */
export async function planJob(command: PlanCommand): Promise<number> {
  const prepared = await prepareJob(TERMINAL, command)
  if (prepared.fromTemplate !== undefined) say(prepared.fromTemplate)
  const client = await findCoordinator(command.data)
  noteRemoteCoordinator(TERMINAL, client)
  // A plan runs nothing, but the uploaded blocks remain and a template can reference them by hash.
  await approveForCluster(TERMINAL, [prepared.app, prepared.partitioner, prepared.assembler], client)
  const startedAt = Date.now()
  const request = await uploadJob(TERMINAL, client, prepared, untilInterrupted(), {})
  const uploadMs = Date.now() - startedAt
  const plan = await client.jobs.plan({ ...request, chunks: command.chunks })
  printResult(
    command.output,
    plan,
    ...planLines(plan, uploadMs),
    ...(command.explain === true ? workerLines(plan, await workerNames(client)) : [])
  )
  return plan.placed ? EXIT.done : EXIT.notPlaced
}

function planLines(plan: JobPlan, uploadMs: number): string[] {
  const { chunks, workers, executions, price, missing } = plan
  const lines = [
    plan.placed ? 'the job could be placed now; nothing was started or set aside' : 'the job could NOT be placed now',
    `  chunks      ${chunks.count}${chunks.exact ? '' : ` (assumed: ${chunks.why ?? ''})`}, ` +
      `${formatBytes(chunks.inputBytes)} each`,
    ...(plan.reuse === undefined ? [] : reuseLines(plan.reuse)).map(text => `  reuse       ${text}`),
    `  a chunk     ${chunkTime(plan.chunk)}`,
    `  workers     ${workers.matching} of ${workers.connected} connected match, ${workers.slots} chunks at a time`
  ]
  if (plan.sharedAddress !== undefined)
    lines.push(`  hosts       ${sharedAddressText(plan.sharedAddress)}; ${sharedAddressRemedy(plan.sharedAddress)}`)
  lines.push(...(plan.unusedGpus ?? []).map(text => `  GPU unused  ${text}`))
  lines.push(`  browsers    ${tabSupportText(plan.browserTabs)}`)
  if (plan.checker !== undefined) lines.push(`  checks      ${plan.checker}`)
  if (workers.matching > 0 || plan.placed)
    lines.push(
      `  executions  ${executions.typical} per chunk with all checks (${executions.low} to ${executions.high})`,
      `  price       ${roundedAmount(price.chunk.typical)} BYC a run (${roundedAmount(price.chunk.low)} ` +
        `to ${roundedAmount(price.chunk.high)}); in all about ${roundedAmount(price.total.typical)} BYC ` +
        `(${roundedAmount(price.total.low)} to ${roundedAmount(price.total.high)})`,
      `  limits      at most ${roundedAmount(price.ceiling)} BYC a run, ${roundedAmount(price.budget)} BYC in all` +
        (price.withinBudget ? '' : ': NOT ENOUGH for the typical price, raise --budget')
    )
  for (const cost of plan.checking ?? [])
    lines.push(`  checks      ${describeCheckingCost(cost, total => `${roundedAmount(total)} BYC`)}`)
  if (plan.placed) lines.push(`  time        ${totalTimeText(plan, uploadMs)}`)
  if (plan.fundsEnd !== undefined) {
    const { funds, afterChunks, afterMs } = plan.fundsEnd
    const time = afterMs === undefined ? '' : `, in about ${formatDuration(afterMs)}`
    lines.push(`  funds       ${roundedAmount(funds)} BYC end after ${counted(afterChunks, 'chunk')}${time}`)
  }
  if (plan.egress !== undefined) lines.push(...egressLines(plan.egress))
  lines.push(...(plan.warnings ?? []).map(text => `  warning     ${text}`))
  if (plan.refusal !== undefined) lines.push(`  refused     ${plan.refusal.message}; ${plan.refusal.remedy ?? ''}`)
  if (missing === undefined) return lines
  lines.push(`  why         ${reasonText(missing.reason)}`)
  if (missing.lacks.length > 0)
    lines.push(`  missing     of ${workers.connected} connected, ${reasonTexts(missing.lacks)}`)
  lines.push(`  what to do  ${missing.remedy}`)
  return lines
}

function egressLines({ isDirect, inputBytes, bytes, refusal }: NonNullable<JobPlan['egress']>): string[] {
  const range = bytes.low === bytes.high ? '' : ` (${formatBytes(bytes.low)} to ${formatBytes(bytes.high)})`
  return [
    `  egress      about ${formatBytes(bytes.typical)}${range}, for ${formatBytes(inputBytes)} of input` +
      (isDirect ? '; it runs as with --direct' : ''),
    ...(isDirect ? [`  staging     ${STAGING_COST}`] : []),
    ...(refusal === undefined ? [] : [`  disk        ${refusal.message}; ${refusal.remedy ?? ''}`])
  ]
}

function chunkTime({ source, medianMs, p90Ms, earlierJobs }: JobPlan['chunk']): string {
  const [usual, most] = [formatShortDuration(medianMs), formatShortDuration(p90Ms)]
  switch (source) {
    case 'measured':
      return `takes ${usual}, nine of ten at most ${most} (from ${counted(earlierJobs, 'earlier run')} of this app)`
    case 'estimated':
      return `takes ${usual}, as you said with --estimate`
    case 'unknown':
      return (
        'takes a time not known yet: ' +
        `"nightshift app test" runs one, or say it with --estimate; prices are for ${usual}`
      )
  }
}

/** Estimated total time as a range, including upload and partitioning. */
function totalTimeText({ eta, chunks }: JobPlan, uploadMs: number): string {
  if (eta === undefined) return 'not known yet'
  const steps = [
    ['to upload', uploadMs],
    ['to cut the input', chunks.tookMs ?? 0]
  ] as const
  const before = steps.reduce((sum, [, ms]) => sum + ms, 0)
  const [low, high] = [eta.p50Ms, eta.p90Ms].map(ms => formatDuration(before + ms))
  const slowSteps = steps.filter(([, ms]) => ms >= 1000).map(([what, ms]) => `${formatDuration(ms)} ${what}`)
  return (
    `about ${low === high ? '' : `${low ?? ''} to `}${high ?? ''}` +
    (slowSteps.length === 0 ? '' : `, of it ${slowSteps.join(' and ')}`)
  )
}

/** One line per worker: its score breakdown, or why it does not match. */
function workerLines({ matching, refused }: JobPlan, nameOf: NameOf): string[] {
  return [
    ...matching.map(
      worker => `  ${nameOf(worker.worker)}  costs ${scoreText(worker)}; ${worker.free} of ${worker.slots} slots free`
    ),
    ...refused.map(({ worker, reasons }) => `  ${nameOf(worker)}  does not match: ${reasonTexts(reasons)}`)
  ]
}

/** `nightshift job explain`: the reason it waits, who may run it, and where its time and money went. */
export async function printExplanation(id: string, command: CommandOptions): Promise<void> {
  const client = await findCoordinator(command.data)
  const explanation = await client.jobs.explain(id)
  printResult(command.output, explanation, ...explanationLines(explanation, await workerNames(client)))
}

type NameOf = (peer: string) => string

/** The end of the id stays, because a worker can take any name. */
async function workerNames(client: Nightshift): Promise<NameOf> {
  const { machines } = await client.get<{ machines: readonly MachineView[] }>('/v1/computing/machines')
  const names = new Map(machines.map(({ peer, name }) => [peer, name]))
  return peer => [...new Set([names.get(peer) || shortPeer(peer), shortPeer(peer)])].join(' ')
}

function explanationLines(
  { state, waiting, chain, downloads = [], awarded, refused, times, costs }: Explanation,
  nameOf: NameOf
): string[] {
  const lines = [
    `the job is ${jobStateText(state)}${waiting === undefined ? '' : `; it waits: ${reasonText(waiting)}`}`,
    ...downloads.map(download => downloadLine(download, nameOf)),
    ...awarded.flatMap(view => awardedLines(view, nameOf)),
    ...refused.map(view => refusedLine(view, nameOf))
  ]
  if (chain !== undefined) lines.push('its chain:', ...chain.map(chainLine))
  const phases = Object.entries(times).filter(([, ms]) => ms > 0)
  if (phases.length > 0)
    lines.push(
      'where its time went: ' +
        phases.map(([phase, ms]) => `${jobStateText(phase)} ${formatShortDuration(ms)}`).join(', ')
    )
  if (costs !== undefined && costs.executions > 0) lines.push(...costLines(costs, nameOf))
  return lines
}

function downloadLine(download: JobDownload, nameOf: NameOf): string {
  const ms = downloadMsLeft(download)
  const pace = ms === Infinity ? '' : `, at ${formatBytes(download.bytesPerSecond)}/s, about ${formatDuration(ms)} left`
  return `  ${nameOf(download.worker)}  is ${downloadText(download)}${pace}`
}

function chainLine(link: ChainLink): string {
  const { id, name, after = [], inputFrom } = link
  const follows = after.map(other => (other === inputFrom ? `${other} (its input)` : other)).join(', ')
  return `  ${id}  ${jobStatusText(link).padEnd(12)}  ${name}${follows === '' ? '' : `, after ${follows}`}`
}

function awardedLines({ worker, price, slots, leases, expectedMs, outcome }: AwardedView, nameOf: NameOf): string[] {
  const lines = [
    `  ${nameOf(worker)}  may run its chunks, ${slots} at a time, for ${roundedAmount(price)} BYC each; ` +
      `the next takes about ${formatShortDuration(expectedMs)}` +
      (leases === 0 ? '' : `, as it has ${counted(leases, 'chunk')} now`)
  ]
  if (outcome?.reason !== undefined) lines.push(`            comes after others: ${reasonText(outcome.reason)}`)
  return lines
}

function refusedLine({ worker, price, reasons }: Explanation['refused'][number], nameOf: NameOf): string {
  // PRICE_TOO_HIGH already includes the price.
  const isConfigured = price === undefined || reasons.some(({ code }) => code === 'PRICE_TOO_HIGH')
  const asks = isConfigured ? '' : `asks about ${roundedAmount(price)} BYC a chunk; `
  const why = reasons.length === 0 ? 'fits, and is asked soon' : `does not run its chunks: ${reasonTexts(reasons)}`
  return `  ${nameOf(worker)}  ${asks}${why}`
}

function costLines(costs: JobCosts, nameOf: NameOf): string[] {
  const { executions, first, replicas, retries, own, queueMs, runMs, verifyMs, paid, workers } = costs
  const runs = [
    [first, 'for a first result'],
    [replicas, 'to check results or to overtake late ones'],
    [retries, 'in place of failed or lost ones'],
    [own, 'by the coordinator itself']
  ] as const
  const spans = [
    [runMs, 'running'],
    [queueMs, 'on the way and waiting at workers'],
    [verifyMs, 'until the results were checked']
  ] as const
  return present(
    `where its work went: ${counted(executions, 'run')} of chunks: ${nonZero(runs, String)}`,
    spans.some(([ms]) => ms > 0) && `  in all ${nonZero(spans, formatShortDuration)}`,
    paid !== undefined &&
      `where its money went: ${roundedAmount(paid.total)} BYC for ${counted(paid.results, 'result')}, ` +
        `${paid.min === paid.max ? '' : `${roundedAmount(paid.min)} to `}${roundedAmount(paid.max)} BYC each`,
    ...workers.map(worker => {
      const lost = Object.entries(worker.lost).map(([code, count]) => `${count} ${LOST[code] ?? `ended with ${code}`}`)
      const ran = `${counted(worker.executions, 'run')}, ${formatShortDuration(worker.runMs)} in all`
      const pay =
        worker.results === 0 ? '' : `, ${roundedAmount(worker.paid)} BYC for ${counted(worker.results, 'result')}`
      return `  ${nameOf(worker.worker)}  ${ran}${pay}${lost.length === 0 ? '' : `; ${lost.join(', ')}`}`
    })
  )
}

function nonZero(parts: readonly (readonly [amount: number, what: string])[], text: (amount: number) => string) {
  return parts
    .filter(([amount]) => amount > 0)
    .map(([amount, what]) => `${text(amount)} ${what}`)
    .join(', ')
}

/** Descriptions of wasted runs, by reason code. */
const LOST: Readonly<Record<string, string>> = {
  SUPERSEDED: 'not needed any more, another was quicker',
  JOB_ENDED: 'stopped with the job',
  LEASE_EXPIRED: 'lost, the worker fell silent',
  LEASE_LOST: 'lost while the worker was disconnected',
  EXIT_NONZERO: 'failed in the app',
  NOT_DETERMINISTIC: 'not verifiable, the app is not deterministic',
  WRONG_RESULT: 'with a wrong result',
  DRAINING: 'given back by a worker that shuts down'
}

/** A worker's expected cost per chunk, broken down by score term. */
function scoreText({ score, expectedMs, kappa, pace }: Pick<AwardedView, 'score' | 'expectedMs' | 'kappa' | 'pace'>) {
  return (
    `${roundedAmount(score.total)} BYC: price ${roundedAmount(score.price)}, ` +
    `time ${roundedAmount(score.time)} (${formatShortDuration(expectedMs)}; κ ${kappa}, pace ${pace}), ` +
    `failures ${roundedAmount(score.failure)}, further executions ${roundedAmount(score.executions)}`
  )
}

function reasonTexts(reasons: readonly Reason[]): string {
  return reasons.map(reasonText).join('; ')
}
