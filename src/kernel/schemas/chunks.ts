import {
  blob,
  boolean,
  dictionary,
  files,
  flag,
  list,
  number,
  object,
  oneOf,
  optional,
  reasonRecord,
  text,
  units,
  usage
} from './fields.ts'

export const storedError = object({
  code: text,
  message: text,
  remedy: optional(text),
  reasonCode: optional(text),
  limitOption: optional(text)
})

export const lossFields = {
  machine: text,
  cause: oneOf(
    'WORKER_LOST',
    'WORKER_STOPPED',
    'EVICTED',
    'SUPERSEDED',
    'MEMORY_EXCEEDED',
    'BAD_CHECKPOINT',
    'UNFUNDED',
    'FAILED',
    'REJECTED'
  ),
  ms: number
}

const auditor = optional(oneOf('any', 'trusted'))

const attempt = object({
  epoch: number,
  worker: text,
  state: oneOf(
    'LEASED',
    'RUNNING',
    'COMMITTED',
    'REVEALED',
    'VERIFIED',
    'SETTLED',
    'DECLINED',
    'EXPIRED',
    'FAILED',
    'REJECTED',
    'RECALLED',
    'REVOKED'
  ),
  network: optional(text),
  numericClass: optional(text),
  app: optional(number),
  revision: optional(number),
  machineClass: optional(text),
  isUnpinned: flag,
  trusted: boolean,
  price: units,
  mostMs: optional(number),
  ceiling: optional(units),
  ceilingMs: optional(number),
  own: flag,
  showsAtOnce: flag,
  isCheck: flag,
  ofNewcomer: flag,
  isDoubted: flag,
  isExtra: flag,
  mayBeWarm: flag,
  replays: optional(number),
  isPaid: flag,
  holdId: text,
  leasedAt: number,
  ahead: number,
  expectedMs: optional(number),
  expiresAt: number,
  awayMs: optional(number),
  pausedAt: optional(number),
  adoptions: optional(number),
  lapse: optional(object({ at: number, loss: optional(object(lossFields)) })),
  resumedMs: optional(number),
  savedMs: optional(number),
  lostMs: optional(number),
  unobservedMs: optional(number),
  queuedMs: optional(number),
  endedAt: optional(number),
  usage: optional(usage),
  commitment: optional(
    object({
      hash: text,
      at: number,
      slotFreeAt: optional(number),
      batch: optional(object({ id: text, place: number })),
      auditBy: auditor
    })
  ),
  reveal: optional(
    object({ askedAt: optional(number), since: optional(number), isComing: optional(boolean), lost: number })
  ),
  result: optional(
    object({ value: text, sameAs: optional(text), files: optional(files), isLong: flag, attestation: text })
  ),
  reason: optional(reasonRecord),
  retryAtMs: optional(number)
})

const peers = optional(list(text))
const hosts = optional(list(object({ host: text, wasCheck: boolean })))

export const storedChunk = object({
  index: number,
  input: object({
    ...blob.properties,
    origin: optional(object({ file: number, parts: list(object({ start: number, end: number })), crc32: number })),
    file: optional(number),
    key: optional(text),
    mustCheck: flag
  }),
  app: optional(number),
  state: oneOf('PENDING', 'ACTIVE', 'VERIFIED', 'DECIDED', 'FAILED'),
  epoch: number,
  attempts: optional(list(attempt)),
  checkpoint: optional(object({ content: blob, ranMs: number, worker: text, numericClass: optional(text) })),
  value: optional(text),
  risk: optional(number),
  storedAt: optional(number),
  event: optional(number),
  reused: optional(
    object({
      job: text,
      chunk: number,
      by: list(
        object({
          worker: text,
          network: optional(text),
          epoch: number,
          leasedAt: number,
          trusted: boolean,
          own: flag,
          specHash: text,
          value: text,
          attestation: text
        })
      )
    })
  ),
  quorum: number,
  disputed: optional(boolean),
  audit: auditor,
  coldRunBy: optional(text),
  isColdCheck: flag,
  runsCold: flag,
  drawn: peers,
  wasDrawnAmongFew: flag,
  leftOutShare: optional(number),
  verdicts: optional(dictionary(oneOf('yes', 'no', 'failed', 'near', 'uncertain', 'stderr'))),
  differences: optional(dictionary(text)),
  tolerated: optional(dictionary(number)),
  hasNewTolerance: flag,
  coverage: optional(oneOf('compared', 'trusted', 'proven', 'unverified')),
  isByVolunteers: flag,
  lostOn: optional(list(object({ host: text, epoch: number }))),
  excluded: peers,
  unable: hosts,
  missed: hosts,
  failedAtTrusted: flag,
  appFailures: peers,
  nodeFailures: peers,
  retryAtMs: optional(number),
  error: optional(storedError)
})
