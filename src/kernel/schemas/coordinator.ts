import {
  assetRef,
  blockRecord,
  boolean,
  dictionary,
  flag,
  image,
  list,
  marker,
  number,
  object,
  oneOf,
  optional,
  paymentReceipt,
  reasonRecord,
  text,
  tuple,
  union,
  units,
  workHashes
} from './fields.ts'

const accusation = object({ user: text, times: number })
const calibration = object({ kappa: number, pace: number, samples: number, at: number })
const attested = object({ worker: text, epoch: number, resultHash: text, exitCode: number, signature: text })
const evidence = object({
  jobId: text,
  chunk: number,
  coordinator: text,
  ...workHashes,
  accused: attested,
  witness: attested
})

/** What a coordinator stores besides jobs. */
export const COORDINATOR_SCHEMAS = {
  incarnation: number,

  // content
  loose: number,
  upload: number,
  shown: marker,
  'shown-list': object({ user: text, hashes: list(text) }),
  borrowed: union([
    object({ name: text, size: number, path: text, changed: text }),
    object({ of: text, size: number, parts: list(object({ start: number, end: number })) })
  ]),
  block: blockRecord,
  'guest-block': marker,
  tag: object({ hash: text, active: boolean }),
  image: object({ image, origin: oneOf('registry', 'engine', 'import'), usedAt: number, isOwners: flag }),
  asset: object({
    user: text,
    name: optional(text),
    ref: assetRef,
    source: text,
    isPublic: flag,
    isReplaced: flag,
    pushedAt: number,
    hubHashes: optional(list(tuple([text, text])))
  }),

  // workers
  reputation: object({
    peer: text,
    strikes: list(number),
    struckBy: optional(accusation),
    alsoBy: optional(list(accusation)),
    spareResults: optional(number),
    offsetStrikes: optional(number),
    caughtAt: optional(number),
    passes: number,
    attempts: number,
    successes: number,
    failedJobs: list(text),
    apps: dictionary(object({ passes: number, at: number, carriesOver: flag })),
    exclusions: optional(list(object({ jobId: text, terms: text, reason: reasonRecord, until: optional(number) }))),
    nodeFailedAt: optional(number),
    calibration: optional(object({ all: calibration, apps: dictionary(calibration) }))
  }),
  own: object({ since: number }),
  ephemeral: object({ token: optional(text) }),
  dismissed: object({ since: number }),
  vouched: object({ since: number }),
  contributor: text,
  machine: object({ name: text, seenAt: number, publicName: optional(text), team: optional(text) }),
  donation: object({ ms: number, results: number, publicName: optional(text), team: optional(text) }),
  incident: object({
    at: number,
    worker: text,
    jobId: text,
    chunk: number,
    epoch: number,
    reason: reasonRecord,
    evidence: optional(evidence)
  }),
  /** reports of other coordinators, kept from format 1 and no longer read */
  evidence: object({ at: number, evidence }),

  // payments
  spending: object({ limit: optional(units), months: dictionary(units) }),
  channel: object({ seq: number, cumulative: units, hash: text, owed: list(tuple([text, units])) }),
  receipt: paymentReceipt,
  acked: paymentReceipt,
  ahead: paymentReceipt,
  'has-adopted': boolean
}
