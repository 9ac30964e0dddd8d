import {
  blob,
  blockRecord,
  boolean,
  dictionary,
  files,
  flag,
  image,
  jobHistory,
  list,
  number,
  object,
  oneOf,
  opaque,
  optional,
  params,
  marker,
  reasonRecord,
  text,
  tuple,
  union,
  units,
  usage
} from './fields.ts'

const error = object({ code: text, message: text, remedy: optional(text) })

const loss = {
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

const difference = optional(
  object({
    severity: oneOf('near', 'uncertain', 'different'),
    file: text,
    place: text,
    expected: text,
    actual: text,
    tolerance: optional(number),
    psnr: optional(number),
    missing: optional(oneOf('ffmpeg', 'tables')),
    unreadable: optional(oneOf('expected', 'actual', 'both')),
    format: optional(text),
    noise: optional(list(object({ column: optional(text), relative: optional(number), absolute: optional(number) })))
  })
)

const differenceKinds = optional(
  list(
    object({
      glob: text,
      name: text,
      sightings: list(object({ suspects: list(text), size: number, rule: optional(opaque) })),
      isRepeat: flag,
      missing: optional(oneOf('ffmpeg', 'tables')),
      files: optional(list(text))
    })
  )
)

const comparisonSettings = {
  check: optional(list(text)),
  tolerance: optional(number),
  compare: optional(opaque),
  determinism: optional(oneOf('bitwise', 'class', 'fuzzy'))
}

const job = object({
  id: text,
  user: text,
  createdAt: number,
  startedAt: number,
  endedAt: optional(number),
  neverExpires: flag,
  isWaiting: flag,
  pausedAt: optional(number),
  stopping: optional(object({ after: oneOf('results', 'checks', 'runs'), until: number })),
  history: optional(jobHistory),
  canRetry: flag,
  keptBytes: optional(number),
  seed: text,
  state: oneOf(
    'SUBMITTED',
    'PARTITIONING',
    'RUNNING',
    'STALLED',
    'SETTLING',
    'ASSEMBLING',
    'DELIVERING',
    'COMPLETED',
    'FAILED',
    'CANCELLED'
  ),
  stateSince: number,
  /** milliseconds by state */
  times: opaque,
  reason: optional(reasonRecord),
  error: optional(error),
  budget: units,
  maxPrice: units,
  spent: units,
  ownWork: units,
  backPay: optional(units),
  ownUncounted: list(tuple([text, units])),
  chunkCount: number,
  usualBytes: optional(number),
  reused: optional(number),
  /** chunks by reason */
  notReused: optional(opaque),
  partitionerWarnings: optional(list(text)),
  assemblerWarnings: optional(list(text)),
  direct: optional(object({ writers: oneOf('any', 'trusted', 'none') })),
  dataPathNotice: optional(text),
  inputWarnings: optional(list(text)),
  destinationWarnings: optional(list(text)),
  failed: number,
  verified: number,
  decided: number,
  runMs: list(number),
  lost: optional(list(object({ ...loss, attempts: number }))),
  unsavedChunk: optional(number),
  restartedChunk: optional(number),
  executions: number,
  referenceRuns: number,
  volunteerRuns: optional(number),
  volunteerChunks: optional(number),
  lostRuns: optional(number),
  disputes: number,
  strikes: number,
  strangers: number,
  checks: object({
    batches: number,
    audits: number,
    revoked: number,
    comparisons: number,
    disagreements: number,
    ownDiffered: optional(number)
  }),
  risk: number,
  nondeterministic: optional(object({ chunk: number, isReplaced: flag })),
  ignoresMetadata: flag,
  differences: optional(list(object({ chunk: number, machines: list(text), first: difference, largest: difference }))),
  differenceKinds,
  toleratedKinds: differenceKinds,
  unmatchedChecks: optional(list(text)),
  blindRule: optional(object({ glob: text, example: list(number), chunks: number })),
  largestAccepted: optional(
    object({ file: text, place: text, expected: text, actual: text, size: number, psnr: optional(number) })
  ),
  unverifiedParts: optional(list(text)),
  struck: optional(list(object({ worker: text, text }))),
  reusedFromDismissed: optional(list(text)),
  excluded: optional(list(object({ worker: text, terms: text, text }))),
  coverage: optional(object({ compared: number, trusted: number, proven: number, unverified: number })),
  samples: optional(list(object({ size: number, audited: number, batches: number }))),
  doubted: optional(list(text)),
  areLotsKnown: flag,
  mostHosts: optional(number),
  leftManyOut: flag,
  outputs: number,
  receiptDue: optional(boolean),
  receipt: optional(blob)
})

const engine = union([object({ builtin: text }), object({ block: blockRecord })])
const images = optional(dictionary(image))

const spec = object({
  name: text,
  description: text,
  app: blockRecord,
  partitioner: engine,
  assembler: engine,
  params,
  source: files,
  dataSource: optional(opaque),
  dataDestination: optional(opaque),
  after: optional(list(text)),
  inputFrom: optional(text),
  reuse: optional(object({ job: text, seed: text })),
  config: object({
    taskTimeout: number,
    jobTimeout: number,
    memoryMiB: optional(number),
    retries: number,
    replicas: optional(number),
    confidence: number,
    ...comparisonSettings,
    distrust: optional(list(text)),
    trust: oneOf('open', 'verified', 'private', 'local'),
    allowWasm: boolean,
    allowPartial: boolean,
    direct: optional(boolean),
    nameByInput: optional(boolean),
    overwriteInput: optional(boolean),
    budget: optional(text),
    maxPrice: optional(text),
    estimate: optional(number),
    priority: optional(number),
    parallel: optional(number),
    seed: optional(number),
    isolation: oneOf('container', 'namespaces', 'process'),
    isTestJob: boolean
  }),
  ignoresStderr: flag,
  images,
  earlier: optional(list(object({ app: blockRecord, params: opaque, images }))),
  revisions: optional(
    list(
      object({
        until: number,
        specHash: optional(text),
        taskTimeout: number,
        ...comparisonSettings,
        memoryMiB: optional(number),
        allowPartial: boolean
      })
    )
  )
})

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
  isPaid: flag,
  holdId: text,
  leasedAt: number,
  ahead: number,
  expectedMs: optional(number),
  expiresAt: number,
  awayMs: optional(number),
  pausedAt: optional(number),
  adoptions: optional(number),
  lapse: optional(object({ at: number, loss: optional(object(loss)) })),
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

const chunk = object({
  index: number,
  input: object({
    ...blob.properties,
    origin: optional(object({ file: number, parts: list(object({ start: number, end: number })), crc32: number })),
    file: optional(number)
  }),
  app: optional(number),
  state: oneOf('PENDING', 'ACTIVE', 'VERIFIED', 'DECIDED', 'FAILED'),
  epoch: number,
  attempts: optional(list(attempt)),
  checkpoint: optional(object({ content: blob, ranMs: number, worker: text, numericClass: optional(text) })),
  value: optional(text),
  risk: optional(number),
  storedAt: optional(number),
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
  error: optional(error)
})

const placed = { key: text, version: optional(text) }

/** A coordinator's jobs. */
export const JOB_SCHEMAS = {
  job,
  spec,
  chunk,
  task: blob,
  outputs: list(object({ ...files.items.properties, isExecutable: flag })),
  list: files,
  result: files,
  partial: files,
  cuts: opaque,
  listing: object({
    location: opaque,
    objects: list(object({ key: optional(text), size: optional(number), version: optional(text) }))
  }),
  staged: object({ ...placed, size: number, delivered: optional(object(placed)) }),
  destination: list(object({ path: text, isInput: flag, sha256: optional(text), isReplaced: flag })),
  'staging-area': object({ user: text, location: opaque, dueAt: optional(number), isSwept: flag }),
  removed: number,
  uncleaned: marker,
  'back-pay': object({
    attempt: object({ jobId: text, chunk: number, epoch: number }),
    worker: text,
    host: text,
    holdId: text,
    pay: units,
    ms: number,
    at: number,
    files,
    accepted: files,
    rules: optional(object({ jobId: text, settings: optional(opaque) }))
  }),
  'own-work': object({ worker: text, units }),
  batch: object({
    worker: text,
    draw: object({
      results: list(tuple([number, number, text])),
      drawn: list(number),
      passes: number,
      rounding: optional(oneOf('up', 'random'))
    }),
    isExempt: flag,
    hasPassed: flag,
    told: flag
  })
}
