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
  units
} from './fields.ts'
import { lossFields, storedChunk, storedError } from './chunks.ts'

const difference = optional(
  object({
    severity: oneOf('near', 'uncertain', 'different'),
    file: text,
    place: text,
    numberLine: optional(number),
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
  fetchedAt: optional(number),
  neverExpires: flag,
  isWaiting: flag,
  pausedAt: optional(number),
  stopping: optional(
    object({ after: oneOf('results', 'checks', 'runs'), until: number, finish: optional(oneOf('asked', 'found')) })
  ),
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
  error: optional(storedError),
  budget: units,
  maxPrice: units,
  spent: units,
  ownWork: units,
  backPay: optional(units),
  ownUncounted: list(tuple([text, units])),
  chunkCount: number,
  events: optional(number),
  open: optional(
    object({
      isClosed: flag,
      cursor: number,
      firstEvent: number,
      released: number,
      lastReleased: number,
      bytes: number,
      releasedBytes: number
    })
  ),
  found: optional(number),
  leftOut: optional(object({ count: number, ranges: list(tuple([number, number])) })),
  usualBytes: optional(number),
  reused: optional(number),
  /** chunks by reason */
  notReused: optional(opaque),
  partitionerWarnings: optional(list(text)),
  assemblerWarnings: optional(list(text)),
  direct: optional(object({ writers: oneOf('any', 'trusted', 'none') })),
  dataPathNotice: optional(text),
  hasEarlierRules: optional(boolean),
  inputWarnings: optional(list(text)),
  destinationWarnings: optional(list(text)),
  failed: number,
  verified: number,
  decided: number,
  runMs: list(number),
  lost: optional(list(object({ ...lossFields, attempts: number }))),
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
  coldCheck: optional(object({ app: text, chunk: number, verified: number })),
  leftoverState: optional(object({ chunk: number, isProved: boolean })),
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
  contradicted: optional(list(text)),
  struck: optional(list(object({ worker: text, text }))),
  reusedFromDismissed: optional(list(text)),
  excluded: optional(list(object({ worker: text, terms: text, text }))),
  coverage: optional(object({ compared: number, trusted: number, proven: number, unverified: number })),
  samples: optional(list(object({ size: number, audited: number, batches: number }))),
  doubted: optional(list(text)),
  areLotsKnown: flag,
  hasGrownMemory: flag,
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
    confidence: optional(number),
    ...comparisonSettings,
    distrust: optional(list(text)),
    trust: oneOf('open', 'verified', 'private', 'local'),
    allowWasm: boolean,
    allowPartial: boolean,
    direct: optional(boolean),
    nameByInput: optional(boolean),
    overwrite: optional(boolean),
    overwriteInput: optional(boolean),
    budget: optional(text),
    maxPrice: optional(text),
    estimate: optional(number),
    priority: optional(number),
    parallel: optional(number),
    seed: optional(number),
    open: optional(boolean),
    until: optional(text),
    isolation: oneOf('container', 'namespaces', 'process'),
    isTestJob: boolean
  }),
  ignoresStderr: flag,
  images,
  earlier: optional(
    list(object({ app: blockRecord, params: opaque, images, last: optional(object({ task: blob, revision: number })) }))
  ),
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

const placed = { key: text, version: optional(text) }

export const JOB_SCHEMAS = {
  job,
  spec,
  chunk: storedChunk,
  task: blob,
  outputs: list(object({ ...files.items.properties, isExecutable: flag })),
  list: files,
  result: files,
  feed: object({
    kind: oneOf('accepted', 'revoked', 'failed'),
    chunk: number,
    epoch: number,
    app: optional(number),
    key: optional(text),
    workers: list(text),
    checked: flag,
    error: optional(text),
    bytes: optional(number)
  }),
  'chunk-key': tuple([number, text]),
  partial: files,
  cuts: opaque,
  listing: object({
    location: opaque,
    objects: list(object({ key: optional(text), size: optional(number), version: optional(text) }))
  }),
  staged: object({ ...placed, size: number, delivered: optional(object(placed)) }),
  destination: list(
    object({ path: text, isInput: flag, sha256: optional(text), earlierSha256: optional(text), isReplaced: flag })
  ),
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
    isWarm: flag,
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
