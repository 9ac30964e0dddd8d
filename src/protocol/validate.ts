import { MAX_UNITS } from '../model/bytechip.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { JOB_ID_PATTERN } from '../model/task.ts'
import type * as wire from './control.ts'
import { MAX_REPORTED_JOBS } from '../model/job-progress.ts'
import { MAX_RESTRICTIONS } from '../model/restriction.ts'
import { MAX_DESCRIPTION_CHARS } from '../model/invitation.ts'
import { MAX_REPORTED_DOWNLOADS } from '../model/download.ts'

const NAME_CHARS = 256
/** names of images */
const IMAGE_CHARS = 512
const PATH_CHARS = 1024
const STATE_CHARS = 32
const LIVE_ATTEMPTS = 8192
const BATCH_ATTEMPTS = 4096
const GPUS = 64
const PLATFORMS = 64
const STDERR_CHARS = 64 * 1024
const CORES = 65_536
/** two of them fit in a frame */
const RECEIPT_BYTES = 96 * 1024
const SLOTS = 65_536
const DAY_MS = 86_400_000
const MAX_DATE_MS = 100_000_000 * DAY_MS
/** maximum relative margin between bids */
const PER_MILLE = 1_000_000

type Checks = { readonly [K in keyof wire.Message]-?: (body: NonNullable<wire.Message[K]>) => void }

/** The bounds of each kind of message. */
const CHECKS: Checks = {
  hello,
  offer,
  announce,
  bid: value => {
    jobId('bid.jobId', value.jobId)
    amount('bid.price', value.price)
    integer('bid.slots', value.slots, SLOTS)
    integer('bid.validForMs', value.validForMs)
  },
  noBid: value => {
    jobId('noBid.jobId', value.jobId)
    reason('noBid.reason', required('noBid.reason', value.reason))
    amount('noBid.extraPrice', value.extraPrice ?? 0n)
  },
  roundResult,
  standing: ({ restrictions }) => {
    count('standing.restrictions', restrictions, MAX_RESTRICTIONS)
    for (const restriction of restrictions) {
      reason('standing.reason', required('standing.reason', restriction.reason))
      text('standing.scope', restriction.scope, NAME_CHARS)
      integer('standing.until', restriction.until ?? 0, MAX_DATE_MS)
    }
  },
  lease,
  leaseAck: value => attempt('leaseAck.attempt', value.attempt),
  decline: value => {
    attempt('decline.attempt', value.attempt)
    reason('decline.reason', required('decline.reason', value.reason))
  },
  heartbeat: value => {
    attempts('heartbeat.live', value.live, LIVE_ATTEMPTS)
    attempts('heartbeat.paused', value.paused?.attempts ?? [], LIVE_ATTEMPTS)
    integer('heartbeat.sentAtMs', value.sentAtMs)
    count('heartbeat.downloads', value.downloads?.reports ?? [], MAX_REPORTED_DOWNLOADS)
    for (const report of value.downloads?.reports ?? []) {
      jobId('heartbeat.downloads.jobId', report.jobId)
      text('heartbeat.downloads.id', report.id, NAME_CHARS)
      integer('heartbeat.downloads.bytes', report.bytes)
    }
  },
  heartbeatAck: value => {
    attempts('heartbeatAck.unknown', value.unknown, LIVE_ATTEMPTS)
    integer('heartbeatAck.ttlMs', value.ttlMs)
    integer('heartbeatAck.sentAtMs', value.sentAtMs)
    count('heartbeatAck.progress', value.progress?.jobs ?? [], MAX_REPORTED_JOBS)
    for (const job of value.progress?.jobs ?? []) jobId('heartbeatAck.progress.jobId', job.jobId)
  },
  recall: value => {
    attempt('recall.attempt', value.attempt)
    reason('recall.reason', value.reason)
  },
  commit: value => {
    attempt('commit.attempt', value.attempt)
    bytes('commit.commitment', value.commitment, 32)
  },
  commitAck: value => attempt('commitAck.attempt', value.attempt),
  revealRequest,
  reveal,
  failed,
  verdict: value => {
    attempt('verdict.attempt', value.attempt)
    amount('verdict.amount', value.amount)
    if (value.evidence !== undefined) evidence('verdict.evidence', value.evidence)
    reason('verdict.reason', value.reason)
  },
  draw,
  log,
  checkpoint: value => {
    attempt('checkpoint.attempt', value.attempt)
    if (value.content !== undefined) ref('checkpoint.content', value.content)
    integer('checkpoint.ranMs', value.ranMs)
    reason('checkpoint.problem', value.problem)
  },
  checkpointAck: value => {
    attempt('checkpointAck.attempt', value.attempt)
    bytes('checkpointAck.sha256', value.sha256, 32)
  },
  rollback: value => {
    attempt('rollback.attempt', value.attempt)
    integer('rollback.keptMs', value.keptMs)
    reason('rollback.reason', required('rollback.reason', value.reason))
  },
  drain: () => undefined,
  resume: value => {
    if (value.receipt !== undefined) receipt('resume.receipt', value.receipt)
    if (value.seen !== undefined) incarnation('resume.seen', value.seen)
    if (value.invitation !== undefined) text('resume.invitation', value.invitation, NAME_CHARS)
    if (value.name !== undefined) text('resume.name', value.name, NAME_CHARS)
    attempts('resume.live', value.live, LIVE_ATTEMPTS)
    attempts('resume.paused', value.paused?.attempts ?? [], LIVE_ATTEMPTS)
  },
  resumeReply: value => {
    incarnation('resumeReply.claim', value.claim)
    integer('resumeReply.receiptSeq', value.receiptSeq)
    if (value.receiptSeq > 0) bytes('resumeReply.receiptHash', value.receiptHash, 32)
    attempts('resumeReply.drop', value.drop, LIVE_ATTEMPTS)
  },
  receipt: value => receipt('receipt', value),
  receiptAck: value => {
    integer('receiptAck.seq', value.seq)
    bytes('receiptAck.hash', value.hash, 32)
    bytes('receiptAck.signature', value.signature, 64)
  },
  settleRequest: () => undefined,
  refusal: value => {
    if (value.seen !== undefined) incarnation('refusal.seen', value.seen)
    reason('refusal.reason', required('refusal.reason', value.reason))
  }
}

/**
 * Checks every bound of a decoded message. Unknown kinds pass, because receivers ignore them.
 * @throws NS_E_PROTOCOL with the field, its value and the limit
 */
export function validateMessage(message: wire.Message): void {
  for (const kind of Object.keys(message) as (keyof wire.Message)[]) {
    const body = message[kind]
    if (body !== undefined) (CHECKS[kind] as (value: typeof body) => void)(body)
  }
}

function draw(value: wire.Draw): void {
  jobId('draw.jobId', value.jobId)
  bytes('draw.merkleRoot', value.merkleRoot, 32)
  count('draw.lots', value.lots, BATCH_ATTEMPTS)
  for (const lot of value.lots) bytes('draw.lots', lot, 32)
  count('draw.drawn', value.drawn, value.lots.length)
  for (const index of value.drawn) integer('draw.drawn', index, value.lots.length - 1)
}

/** Checks structure only, not signatures. */
function evidence(field: string, value: wire.Evidence): void {
  jobId(`${field}.jobId`, value.jobId)
  integer(`${field}.chunk`, value.chunk, LIMITS.chunksPerOpenJob - 1)
  text(`${field}.coordinator`, value.coordinator, NAME_CHARS)
  for (const name of ['inputHash', 'appHash', 'paramsHash', 'specHash'] as const)
    bytes(`${field}.${name}`, value[name], 32)
  text(`${field}.imageDigest`, value.imageDigest, NAME_CHARS)
  attested(`${field}.accused`, value.accused)
  attested(`${field}.witness`, value.witness)
}

function attested(field: string, value: wire.Attested | undefined): void {
  const { worker, epoch, resultHash, exitCode, signature } = required(field, value)
  text(`${field}.worker`, worker, NAME_CHARS)
  integer(`${field}.epoch`, epoch)
  bytes(`${field}.resultHash`, resultHash, 32)
  integer(`${field}.exitCode`, exitCode)
  bytes(`${field}.signature`, signature, 64)
}

/** Checks structure only, not signatures. */
function receipt(field: string, value: wire.Receipt | undefined): void {
  const { body, signature, countersignature } = required(field, value)
  if (body.length === 0 || body.length > RECEIPT_BYTES)
    refuse(`${field}.body`, `has ${body.length} bytes, 1 to ${RECEIPT_BYTES} are allowed`)
  bytes(`${field}.signature`, signature, 64)
  if (countersignature.length !== 0) bytes(`${field}.countersignature`, countersignature, 64)
}

function incarnation(field: string, value: wire.Incarnation | undefined): void {
  const { incarnation: count, bootId, signature } = required(field, value)
  integer(`${field}.incarnation`, count)
  bytes(`${field}.bootId`, bootId, 16)
  bytes(`${field}.signature`, signature, 64)
}

function hello(value: wire.Hello): void {
  if (value.version < 1) refuse('hello.version', 'is missing')
  text('hello.role', value.role, STATE_CHARS)
  text('hello.agent', value.agent, NAME_CHARS)
  if (value.sentAt !== undefined) integer('hello.sentAt', value.sentAt)
  if (value.name !== undefined) text('hello.name', value.name, NAME_CHARS)
}

function offer(value: wire.Offer): void {
  integer('offer.offerSeq', value.offerSeq)
  integer('offer.slotsTotal', value.slotsTotal, SLOTS)
  fraction('offer.cores', value.cores, CORES)
  texts('offer.gpus', value.gpus, GPUS, NAME_CHARS)
  if (value.gpuMemory !== undefined) count('offer.gpuMemory', value.gpuMemory.mib, GPUS)
  for (const name of ['whyNoContainers', 'whyNoGpus'] as const)
    if (value[name] !== undefined) text(`offer.${name}`, value[name], LIMITS.reasonChars)
  texts('offer.platforms', value.platforms, PLATFORMS, NAME_CHARS)
  texts('offer.runtimes', value.runtimes, PLATFORMS, NAME_CHARS)
  for (const name of ['isolation', 'numericClass', 'operator', 'cpuModel', 'arch'] as const)
    text(`offer.${name}`, value[name], NAME_CHARS)
  for (const name of ['name', 'publicName', 'team'] as const)
    if (value[name] !== undefined) text(`offer.${name}`, value[name], NAME_CHARS)
  integer('offer.validForMs', value.validForMs)
  if (value.suspended !== undefined) reason('offer.suspended', value.suspended)
  for (const name of ['bandwidth', 'freeFor', 'speed'] as const) integer(`offer.${name}`, value[name])
}

function roundResult(value: wire.RoundResult): void {
  jobId('roundResult.jobId', value.jobId)
  text('roundResult.outcome', value.outcome, STATE_CHARS)
  text('roundResult.term', value.term, STATE_CHARS)
  amount('roundResult.byUnits', value.byUnits)
  integer('roundResult.byPerMille', value.byPerMille, PER_MILLE)
  reason('roundResult.reason', value.reason)
}

function announce(value: wire.Announce): void {
  jobId('announce.jobId', value.jobId)
  const needs = required('announce.requirements', value.requirements)
  for (const name of ['platform', 'isolation', 'network', 'arch', 'runtime'] as const)
    text(`announce.requirements.${name}`, needs[name], NAME_CHARS)
  text('announce.requirements.image', needs.image, IMAGE_CHARS)
  if (needs.imageBytes !== undefined) integer('announce.requirements.imageBytes', needs.imageBytes)
  integer('announce.assets.bytes', value.assets?.bytes ?? 0)
  texts('announce.assets.versions', value.assets?.versions ?? [], LIMITS.assetsPerApp + 1, NAME_CHARS)
  integer('announce.requirements.gpuCount', needs.gpuCount, GPUS)
  fraction('announce.requirements.minCores', needs.minCores, CORES)
  texts('announce.requirements.gpus', needs.gpus, GPUS, NAME_CHARS)
  texts('announce.requirements.programs', needs.programs, LIMITS.tools, NAME_CHARS)
  texts('announce.requirements.pythonModules', needs.pythonModules, LIMITS.tools, NAME_CHARS)
  integer('announce.workMs', value.workMs)
  integer('announce.chunksPending', value.chunksPending, LIMITS.chunksPerJob)
  text('announce.trust', value.trust, STATE_CHARS)
  amount('announce.maxPrice', value.maxPrice)
  text('announce.appHash', value.appHash, NAME_CHARS)
  text('announce.appName', value.appName, NAME_CHARS)
  text('announce.appDescription', value.appDescription ?? '', MAX_DESCRIPTION_CHARS)
  text('announce.member', value.member ?? '', STATE_CHARS)
}

function lease(value: wire.Lease): void {
  attempt('lease.attempt', value.attempt)
  integer('lease.incarnation', value.incarnation)
  ref('lease.spec', value.spec)
  ref('lease.input', value.input)
  amount('lease.price', value.price)
  if (value.mostMs !== undefined) integer('lease.mostMs', value.mostMs)
  bytes('lease.chunkSeed', value.chunkSeed, 32)
  bytes('lease.lotHash', value.lotHash, 32)
  if (value.checkpoints === undefined) return
  integer('lease.checkpoints.intervalMs', value.checkpoints.intervalMs, DAY_MS)
  integer('lease.checkpoints.maxBytes', value.checkpoints.maxBytes)
  if (value.checkpoints.earlier !== undefined) ref('lease.checkpoints.earlier', value.checkpoints.earlier)
}

function revealRequest(value: wire.RevealRequest): void {
  bytes('revealRequest.merkleRoot', value.merkleRoot, 32)
  if (value.attempts.length === 0) refuse('revealRequest.attempts', 'is empty')
  attempts('revealRequest.attempts', value.attempts, BATCH_ATTEMPTS)
}

function reveal(value: wire.Reveal): void {
  attempt('reveal.attempt', value.attempt)
  bytes('reveal.resultHash', value.resultHash, 32)
  bytes('reveal.nonce', value.nonce, 32)
  // Entries sent alongside a file list would stay in memory for as long as the sender withholds the list.
  count('reveal.files', value.files, value.fileList === undefined ? LIMITS.resultFiles : 0)
  for (const file of value.files) {
    text('reveal.files.path', file.path, PATH_CHARS)
    ref('reveal.files.content', file.content)
  }
  // Inline content is stored immediately and bypasses the host's quota.
  const carried = value.files.map(({ content }) => content?.inline.length ?? 0).filter(size => size > 0)
  const carriedBytes = carried.reduce((sum, size) => sum + size, 0)
  if (carried.length > LIMITS.inlineFiles || carriedBytes > LIMITS.inlineBytes)
    refuse('reveal.files', `carries ${carried.length} files of ${carriedBytes} bytes, which is too much for a message`)
  if (value.fileList !== undefined) ref('reveal.fileList', value.fileList)
  // the coordinator rejects the result when it is missing
  if (value.attestation.length !== 0) bytes('reveal.attestation', value.attestation, 64)
  if (value.usage !== undefined) usage('reveal.usage', value.usage)
}

function failed(value: wire.Failed): void {
  attempt('failed.attempt', value.attempt)
  text('failed.failureClass', value.failureClass, STATE_CHARS)
  reason('failed.reason', required('failed.reason', value.reason))
  text('failed.stderrTail', value.stderrTail, STDERR_CHARS)
  if (value.usage !== undefined) usage('failed.usage', value.usage)
}

function usage(field: string, value: wire.UsageReport): void {
  for (const name of ['wallMs', 'cpuMs', 'peakMemoryBytes', 'outputBytes'] as const)
    integer(`${field}.${name}`, value[name])
  integer(`${field}.setupMs`, value.setupMs ?? 0)
  count(`${field}.history`, value.history?.chunks ?? [], LIMITS.warmHistory)
}

function log(value: wire.Log): void {
  attempt('log.attempt', value.attempt)
  text('log.stream', value.stream, STATE_CHARS)
  text('log.text', value.text, LIMITS.attemptLogBytes)
}

const EPOCHS = 1_000_000_000
const CODE_CHARS = 64

function refuse(field: string, problem: string): never {
  throw new NightshiftError('NS_E_PROTOCOL', `the field ${field} ${problem}`, {
    remedy: 'run the same version of the software on both peers'
  })
}

function required<T>(field: string, value: T | undefined): T {
  return value ?? refuse(field, 'is missing')
}

function text(field: string, value: string, max: number): void {
  if (value.length > max) refuse(field, `has ${value.length} characters, ${max} are allowed`)
}

function texts(field: string, values: readonly string[], maxCount: number, maxChars: number): void {
  count(field, values, maxCount)
  for (const value of values) text(field, value, maxChars)
}

function count(field: string, values: readonly unknown[], max: number): void {
  if (values.length > max) refuse(field, `has ${values.length} elements, ${max} are allowed`)
}

function bytes(field: string, value: Uint8Array, length: number): void {
  if (value.length !== length) refuse(field, `has ${value.length} bytes instead of ${length}`)
}

/** Requires a safe integer from 0 to `max`. */
function integer(field: string, value: number, max: number = Number.MAX_SAFE_INTEGER): void {
  if (!Number.isSafeInteger(value) || value < 0 || value > max)
    refuse(field, `is ${value}, expected an integer from 0 to ${max}`)
}

function fraction(field: string, value: number, max: number): void {
  if (!(value >= 0 && value <= max)) refuse(field, `is ${value}, expected 0 to ${max}`)
}

function amount(field: string, value: bigint): void {
  if (value < 0n || value > MAX_UNITS) refuse(field, `is ${value}, expected 0 to ${MAX_UNITS}`)
}

function jobId(field: string, value: string): void {
  if (!JOB_ID_PATTERN.test(value)) refuse(field, `is ${JSON.stringify(value.slice(0, 40))}, which is not a job id`)
}

function attempt(field: string, value: wire.Attempt | undefined): void {
  const { jobId: job, chunk, epoch } = required(field, value)
  jobId(field, job)
  integer(field, chunk, LIMITS.chunksPerOpenJob - 1)
  integer(field, epoch, EPOCHS)
}

function attempts(field: string, values: readonly wire.Attempt[], max: number): void {
  count(field, values, max)
  for (const value of values) attempt(field, value)
}

function reason(field: string, value: wire.Reason | undefined): void {
  if (value === undefined) return
  text(field, value.code, CODE_CHARS)
  text(field, value.text, LIMITS.reasonChars)
}

function ref(field: string, value: wire.Ref | undefined): void {
  const { sha256, size, inline } = required(field, value)
  bytes(field, sha256, 32)
  integer(field, size)
  if (inline.length === 0) return
  if (inline.length > LIMITS.inlineBytes)
    refuse(field, `carries ${inline.length} bytes of content, ${LIMITS.inlineBytes} are allowed`)
  if (inline.length !== size) refuse(field, `carries ${inline.length} bytes of content but says ${size}`)
}
