import type { PublicNames } from '../../model/lab-page.ts'
import { uncheckedFilesOf } from '../../model/job-comparison.ts'
import { requirementWarnings } from '../../model/device-requirements.ts'
import { earlyFailureWarning } from '../verification/pipeline/early-failure.ts'
import { peerAccount } from '../../ledger/accounts.ts'
import type { Calibrations } from '../../market/estimate.ts'
import { formatByc } from '../../model/bytechip.ts'
import type { EngineChoice, JobWarning } from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import type { Reason } from '../../model/reasons.ts'
import { jobEnded, jobFinal } from '../../model/states.ts'
import type { Evidence } from '../../verification/evidence.ts'
import { BASE_CONFIDENCE, isBanned, isHostName, newWorkerReputation } from '../../verification/worker-reputation.ts'
import { channelOf, postedTo } from '../billing/receipts.ts'
import { isTrusted } from '../verification/trust.ts'
import type { Job, JobRecord } from '../job-state.ts'
import type { CoordinatorState, Incident } from '../state.ts'
import { samplesResults } from '../verification/policy.ts'
import { achievedConfidence, verificationWarnings } from '../verification/pipeline/summary.ts'
import { gpusInUse, leaseCounts } from './machine-load.ts'
import { timeLeft } from './time-left.ts'
import { checkpointWarnings } from '../checkpoints.ts'
import { viewLostTime } from '../lost-time.ts'
import { jobSettingsOf } from '../job-settings.ts'
import type { Restriction } from '../../model/restriction.ts'
import { checkCoverageOf } from '../verification/pipeline/coverage.ts'
import { restrictionsOf } from '../verification/restrictions.ts'
import { paidToOthers } from '../billing/funds.ts'
import { lostMachinesWarning } from '../scheduling/lost-machines.ts'
import { volunteerShareOf } from './volunteer-share.ts'
import { rangesText } from '../../model/partial-result.ts'
import { present } from '../../util/format.ts'
import { appLabel } from '../job-app.ts'
import { viewOpenJob } from './open-job.ts'
import { hasPlausibleResults } from '../../model/checker-config.ts'
import { announcedGpus, gpuCountOf } from '../../model/gpu.ts'
import { DAY_MS } from '../../model/units.ts'
import { countsOf } from '../../util/counts.ts'
import { pick } from '../../util/pick.ts'
import { assetsOf } from '../scheduling/task.ts'
import { viewDownloads } from './downloads.ts'

function engineName(choice: EngineChoice): string {
  return 'builtin' in choice ? choice.builtin : `${choice.block.manifest.name}@${choice.block.manifest.version}`
}

export function viewJob(state: CoordinatorState, job: Job, now: number): JobView {
  const { record } = job
  const achieved = achievedConfidence(record)
  const rate = ratePerSecond(job, now)
  const etaMs = timeLeft(state, job, now)
  const computed = record.verified - (record.reused ?? 0)
  const lost = viewLostTime(record)
  const gpus = gpuCountOf(announcedGpus(job.needs))
  return {
    id: record.id,
    user: record.user,
    name: record.spec.name,
    state: record.state,
    ...(record.reason === undefined ? {} : { reason: record.reason }),
    ...pick(record.spec, ['after', 'inputFrom']),
    ...(record.error === undefined ? {} : { error: record.error }),
    ...(record.pausedAt === undefined ? {} : { isPaused: true }),
    ...(jobEnded(record.state) && !jobFinal(record) ? { canRetry: true } : {}),
    ...(record.history === undefined ? {} : { history: record.history }),
    ...reuseOf(record),
    open: viewOpenJob(state, job, now),
    found: record.found,
    leftOut: record.leftOut,
    earlierApps: record.spec.earlier?.map(({ app }) => appLabel(app)),
    ...(record.direct === undefined ? {} : { direct: record.direct }),
    settings: jobSettingsOf(record),
    createdAt: record.createdAt,
    ...(record.endedAt === undefined ? {} : { endedAt: record.endedAt }),
    app: `${record.spec.app.manifest.name}@${record.spec.app.manifest.version}`,
    partitioner: engineName(record.spec.partitioner),
    assembler: engineName(record.spec.assembler),
    priority: record.spec.config.priority ?? 0,
    ...(gpus === 0 ? {} : { gpus }),
    ...(record.spec.config.replicas === undefined ? {} : { replicas: record.spec.config.replicas }),
    verification: {
      confidence: record.spec.config.confidence ?? BASE_CONFIDENCE,
      ...(samplesResults(job) ? { isSampled: true } : {}),
      trust: record.spec.config.trust,
      checks: { ...record.checks },
      ...(achieved === undefined ? {} : { achieved }),
      ...(hasPlausibleResults(record.spec) ? { plausibleOnly: true } : {}),
      coverage: checkCoverageOf(record),
      differences: record.differences,
      tolerance: record.spec.config.tolerance,
      largestAccepted: record.largestAccepted,
      volunteers: volunteerShareOf(job),
      ...unverifiedOf(record),
      overhead: computed === 0 ? 0 : Math.round((record.executions / computed) * 100) / 100,
      suspect: record.nondeterministic !== undefined
    },
    ...warningsOf(state, job, now),
    ...(lost.length === 0 ? {} : { lost }),
    chunks: { total: record.chunkCount, done: record.verified, failed: record.failed, active: job.active.size },
    rate,
    ...(etaMs === undefined ? {} : { etaMs }),
    ...viewDownloads(state, job, now),
    ...viewAssets(record),
    cost: formatByc(paidToOthers(record) + job.owed),
    ownWork: formatByc(record.ownWork),
    budget: formatByc(record.budget),
    ...pick(record, ['executions', 'disputes', 'referenceRuns']),
    ...pick(record, ['strikes', 'outputs', 'receipt'])
  }
}

function viewAssets({ spec }: JobRecord): Pick<JobView, 'assets'> {
  const assets = Object.entries(assetsOf(spec.app, spec.images) ?? {})
  const views = assets.map(
    ([slot, { label, listing, bytes }]) => [slot, { label, version: listing.sha256, bytes }] as const
  )
  return views.length === 0 ? {} : { assets: Object.fromEntries(views) }
}

function reuseOf({ spec: { reuse }, reused = 0, notReused }: JobRecord): Pick<JobView, 'reuse'> {
  return reuse === undefined ? {} : { reuse: { job: reuse.job, ...(notReused && { chunks: reused, notReused }) } }
}

function warningsOf(state: CoordinatorState, job: Job, now: number): Pick<JobView, 'warnings' | 'warningDetails'> {
  const { record } = job
  const { inputWarnings = [], partitionerWarnings = [], assemblerWarnings = [], destinationWarnings = [] } = record
  const urgent = (text: string): JobWarning => ({ text, isUrgent: true })
  const all: JobWarning[] = [
    ...requirementWarnings(record.spec.app.manifest),
    ...(record.dataPathNotice === undefined ? [] : [urgent(record.dataPathNotice)]),
    ...inputWarnings.map(urgent),
    ...partitionerWarnings,
    ...assemblerWarnings,
    ...destinationWarnings.map(urgent),
    ...missingChunks(record),
    ...endNotices(record),
    ...[earlyFailureWarning(job), lostMachinesWarning(job), stopNotice(record)].filter(it => it !== undefined),
    ...checkpointWarnings(record),
    ...verificationWarnings(state, job, now)
  ].map(warning => (typeof warning === 'string' ? { text: warning } : warning))
  const warningDetails = all.filter(({ isUrgent, command }) => isUrgent === true || command !== undefined)
  return { warnings: all.map(({ text }) => text), ...(warningDetails.length > 0 && { warningDetails }) }
}

function stopNotice({ stopping }: JobRecord): string | undefined {
  const why = stopping?.finish === undefined ? 'it was aborted' : 'it is finishing'
  return stopping && `${why}, and ends when the runs that it still wants are checked and paid`
}

function endNotices({ state, spec, found, open }: JobRecord): readonly string[] {
  if (state !== 'COMPLETED') return []
  const { until } = spec.config
  const released = open?.released ?? 0
  return present(
    until !== undefined && found === undefined && `no result has a file that matches --until ${until}`,
    released > 0 && `${released} consumed results were released, so there is no output, and the receipt lacks them`
  )
}

function missingChunks({ id, state, failed, chunkCount, canRetry, leftOut }: JobRecord): readonly string[] {
  if (state === 'COMPLETED' && leftOut !== undefined)
    return [
      `it was finished without ${leftOut.count} of ${chunkCount} chunks: ${rangesText(leftOut.ranges)}` +
        (canRetry ? `; "nightshift job retry ${id}" runs them` : '')
    ]
  if (state !== 'COMPLETED' || failed === 0) return []
  return [
    `${failed} of ${chunkCount} chunks failed, and the result is without them, as --allow-partial allows; ` +
      `"nightshift job tasks ${id}" says which${canRetry ? `, and "nightshift job retry ${id}" runs them again` : ''}`
  ]
}

function ratePerSecond(job: Job, now: number): number {
  const first = job.recentDone[0]
  if (first === undefined || job.recentDone.length < 2 || jobEnded(job.record.state)) return 0
  return Math.round((job.recentDone.length / Math.max(0.001, (now - first) / 1000)) * 10) / 10
}

export interface MachineView extends PublicNames {
  readonly peer: string
  /** chosen by its owner; empty if never reported */
  readonly name: string
  readonly connected: boolean
  /** when it connected or went offline, milliseconds since the epoch, if known */
  readonly since?: number
  readonly platforms: readonly string[]
  readonly isolation: string
  /** identifies its floating-point behaviour; empty if not reported */
  readonly numericClass: string
  readonly cores: number
  readonly memoryMiB: number
  readonly diskMiB: number
  /** GPU models available to apps */
  readonly gpus: readonly string[]
  /** how many of them this coordinator's running tasks reserve; a share counts as its fraction */
  readonly gpusInUse: number
  /** its release of Nightshift, known while it is connected */
  readonly version?: string
  /** that release is older than the coordinator's */
  readonly outdated?: boolean
  readonly cpuModel: string
  readonly arch: string
  /** single-core benchmark, 1000 for the reference machine; 0 if unknown */
  readonly speed: number
  /** bytes per second; 0: not known */
  readonly bandwidth: number
  /** end of its scheduled availability, milliseconds since the epoch */
  readonly freeUntil?: number
  /** price relative to the suggested tariff, per mille; 0: no offer */
  readonly priceLevel: number
  readonly operator: string
  /** why it takes no work at the moment */
  readonly suspended?: Reason
  readonly slots: number
  readonly running: number
  /** leased chunks waiting for a slot */
  readonly queued: number
  readonly earned: string
  readonly accepted: number
  readonly strikes: number
  readonly banned: boolean
  /** its bans and exclusions */
  readonly restrictions: readonly Restriction[]
  /** allowlisted, and without a strike */
  readonly trusted: boolean
  /** an own worker, whose work is free */
  readonly own: boolean
  /** the operator has stopped scheduling on it */
  readonly dismissed: boolean
  /** the operator vouches that it is independent of other workers at its address */
  readonly vouched?: true
  /** pieces of evidence against it */
  readonly evidence: number
  /** why it rejects this coordinator */
  readonly refusal?: Reason
}

/** All connected or remembered workers. */
export function viewMachines(state: CoordinatorState, now: number): readonly MachineView[] {
  const remembered = [...state.reputations.keys()].filter(name => !isHostName(name))
  // a mark can be removed only from a listed machine
  const marked = [...state.ownMachines, ...state.dismissed, ...state.vouched]
  const peers = new Set([...state.workers.keys(), ...remembered, ...state.machines.keys(), ...marked])
  const evidence = countsOf(state.incidents.filter(it => it.evidence !== undefined).map(it => it.worker))
  return [...peers].sort().map(peer => {
    const worker = state.workers.get(peer)
    const reputation = state.reputations.get(peer) ?? newWorkerReputation(peer)
    const machine = state.machines.get(peer)
    const since = worker?.connected === true ? worker.connectedAt : machine?.seenAt
    return {
      peer,
      name: machine?.name ?? '',
      publicName: machine?.publicName,
      team: machine?.team,
      ...(since === undefined ? {} : { since }),
      connected: worker?.connected ?? false,
      platforms: worker?.offer?.platforms ?? [],
      isolation: worker?.offer?.isolation ?? 'unknown',
      numericClass: worker?.offer?.numericClass ?? '',
      cores: worker?.offer?.cores ?? 0,
      memoryMiB: worker?.offer?.memoryMiB ?? 0,
      diskMiB: worker?.offer?.diskMiB ?? 0,
      gpus: worker?.offer?.gpus ?? [],
      gpusInUse: gpusInUse(state, worker),
      cpuModel: worker?.offer?.cpuModel ?? '',
      arch: worker?.offer?.arch ?? '',
      speed: worker?.offer?.speed ?? 0,
      bandwidth: worker?.offer?.bandwidth ?? 0,
      ...(worker?.offer?.freeUntil === undefined ? {} : { freeUntil: worker.offer.freeUntil }),
      priceLevel: worker?.offer?.priceLevel ?? 0,
      operator: worker?.offer?.operator ?? '',
      ...(worker?.offer?.suspended === undefined ? {} : { suspended: worker.offer.suspended }),
      slots: worker?.offer?.slotsTotal ?? 0,
      ...leaseCounts(worker),
      earned: formatByc(postedTo(state, peer)),
      accepted: reputation.passes,
      strikes: Math.max(reputation.strikes.length, reputation.struckBy?.times ?? 0),
      banned: isBanned(reputation, now, reputation.struckBy?.user),
      restrictions: restrictionsOf(state, peer, now),
      trusted: isTrusted(state, peer, now),
      own: state.ownMachines.has(peer),
      dismissed: state.dismissed.has(peer),
      ...(state.vouched.has(peer) ? { vouched: true } : {}),
      evidence: evidence.get(peer) ?? 0,
      ...(worker?.rejection === undefined ? {} : { refusal: worker.rejection })
    }
  })
}

const LONG_GONE_MS = 30 * DAY_MS

/** Such a worker is left out of lists. It keeps its earnings, and commands still find it. */
export function isLongGone(
  { connected, since = 0, own, dismissed, vouched, banned }: MachineView,
  now: number
): boolean {
  return !connected && now - since > LONG_GONE_MS && !own && !dismissed && vouched !== true && !banned
}

export interface OfflineMachine {
  readonly peer: string
  readonly name: string
  /** last seen, milliseconds since the epoch */
  readonly since: number
  /** a machine of the coordinator's owner */
  readonly own: boolean
}

/** Machines offline for longer are no longer reported. */
const MAX_OFFLINE_MS = 7 * 86_400_000

/** Offline machines: own workers first, then the most recently seen. */
export function offlineMachines({ machines, workers, ownMachines }: CoordinatorState, now: number): OfflineMachine[] {
  return [...machines]
    .filter(([peer, { seenAt }]) => workers.get(peer)?.connected !== true && now - seenAt < MAX_OFFLINE_MS)
    .map(([peer, { name, seenAt }]) => ({ peer, name, since: seenAt, own: ownMachines.has(peer) }))
    .sort((a, b) => Number(b.own) - Number(a.own) || b.since - a.since)
}

/** A machine's strikes, with independently verifiable evidence. */
export interface MachineRecord {
  readonly machine: MachineView
  /** by app: verified results since the last strike */
  readonly passes: Readonly<Record<string, number>>
  /** measured versus expected durations, overall and by app */
  readonly calibration?: Calibrations
  readonly incidents: readonly Incident[]
  readonly evidence: readonly Evidence[]
}

export function viewMachine(state: CoordinatorState, peer: string, now: number): MachineRecord | undefined {
  const machine = viewMachines(state, now).find(candidate => candidate.peer === peer)
  if (machine === undefined) return undefined
  const { apps, calibration } = state.reputations.get(peer) ?? newWorkerReputation(peer)
  const incidents = state.incidents.filter(incident => incident.worker === peer)
  return {
    machine,
    passes: Object.fromEntries(Object.entries(apps).map(([app, { passes }]) => [app, passes])),
    ...(calibration === undefined ? {} : { calibration }),
    incidents: incidents.slice(-MAX_INCIDENTS).map(({ evidence: _, ...incident }) => incident),
    evidence: incidents.flatMap(({ evidence }) => evidence ?? []).slice(-MAX_INCIDENTS)
  }
}

/** Only a machine's most recent incidents and evidence are listed. */
const MAX_INCIDENTS = 1000

/** Payments to a worker and its acknowledgements. Amounts are decimal strings in ByteChips. */
export interface WorkerAccount {
  readonly worker: string
  readonly connected: boolean
  /** posted to it in the ledger */
  readonly paid: string
  /** the part covered by receipts */
  readonly receipted: string
  /** number of the last receipt */
  readonly seq: number
  /** countersigned amount and sequence number */
  readonly acknowledged: string
  readonly acknowledgedSeq: number
  /** unsettled holds */
  readonly pending: string
  readonly settleAsked: boolean
  readonly refusal?: Reason
  /** a receipt that it presented and the ledger lacks */
  readonly ahead?: { readonly seq: number; readonly receipted: string }
}

export function viewWorkerAccounts(state: CoordinatorState): readonly WorkerAccount[] {
  const peers = new Set([...state.channels.keys(), ...state.ahead.keys(), ...state.workers.keys()])
  return [...peers].sort().map(worker => {
    const { seq, cumulative, acked } = channelOf(state, worker)
    const account = state.ledger.account(peerAccount(worker))
    const view = state.workers.get(worker)
    const ahead = state.ahead.get(worker)?.receipt
    return {
      worker,
      connected: view?.connected ?? false,
      paid: formatByc(account.creditsPosted),
      receipted: formatByc(cumulative),
      seq,
      acknowledged: formatByc(acked?.receipt.receipt.cumulative ?? 0n),
      acknowledgedSeq: acked?.receipt.receipt.seq ?? 0,
      pending: formatByc(account.creditsPending),
      settleAsked: view?.settleAsked ?? false,
      ...(view?.rejection === undefined ? {} : { refusal: view.rejection }),
      ...(ahead === undefined ? {} : { ahead: { seq: ahead.seq, receipted: formatByc(ahead.cumulative) } })
    }
  })
}

function unverifiedOf(
  record: JobRecord
): Pick<JobView['verification'], 'unverifiedParts' | 'unmatchedChecks' | 'blindChunks'> {
  const { spec, unverifiedParts = [], unmatchedChecks = [], blindRule } = record
  const parts = [...uncheckedFilesOf(spec), ...unverifiedParts]
  return {
    ...(parts.length > 0 && { unverifiedParts: parts }),
    ...(unmatchedChecks.length > 0 && { unmatchedChecks }),
    ...(blindRule && { blindChunks: blindRule.chunks })
  }
}
