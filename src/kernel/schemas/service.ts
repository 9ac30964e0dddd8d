import { Type } from '@sinclair/typebox'
import {
  boolean,
  dictionary,
  files,
  flag,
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
  text
} from './fields.ts'
import { storedError } from './chunks.ts'

const pipeline = {
  description: text,
  app: text,
  partitioner: text,
  assembler: text,
  params,
  dataSource: optional(opaque),
  dataDestination: optional(opaque),
  config: opaque
}
const ownership = { owner: text, isPublic: boolean, createdAt: number, updatedAt: number }

/** Users and what belongs to them, in a coordinator's database. */
export const SERVICE_SCHEMAS = {
  user: object({
    id: text,
    name: text,
    email: text,
    role: oneOf('admin', 'member'),
    createdAt: number,
    lastLogin: optional(number),
    disabled: flag,
    profile: optional(opaque),
    worker: optional(text)
  }),
  'api-key': object({
    id: text,
    name: text,
    userId: text,
    hash: text,
    issuedAt: number,
    expiresAt: optional(number),
    revoked: flag,
    scope: optional(oneOf('metrics'))
  }),
  'join-token': object({
    id: text,
    name: text,
    createdAt: number,
    expiresAt: optional(number),
    revoked: flag,
    sealed: text
  }),
  invitation: object({
    id: text,
    name: text,
    createdAt: number,
    expiresAt: optional(number),
    revoked: flag,
    spending: boolean,
    addresses: list(text),
    web: optional(object({ origin: optional(text) }))
  }),
  'lab-page': object({
    about: text,
    jobs: list(object({ id: text, title: text })),
    hidden: list(text),
    allowed: list(text),
    news: optional(list(object({ at: number, text }))),
    picture: optional(object({ sha256: text, type: text, title: text })),
    download: optional(object({ name: text, sha256: text, url: optional(text) }))
  }),
  'peer-api': object({ name: optional(text), description: optional(text) }),
  'ended-token': number,
  session: object({ id: text, proof: text, userId: text, keyId: optional(text), endsAt: number }),
  secret: object({
    id: text,
    name: text,
    secretType: text,
    accessKey: text,
    params: dictionary(text),
    expiresAt: optional(number),
    createdAt: number,
    sealed: text,
    sealedToken: optional(text)
  }),
  // open, because a template keeps any other fields of its author
  template: Type.Object({ id: text, ...pipeline, ...ownership, cameWith: optional(text), publicSince: number }),
  order: object({
    id: text,
    user: text,
    createdAt: number,
    name: text,
    templateId: text,
    ...pipeline,
    files: optional(files),
    after: optional(list(text)),
    inputFrom: optional(text),
    reuse: optional(text),
    assets: optional(dictionary(text)),
    shareAssets: optional(boolean),
    isStarted: flag,
    jobBytes: optional(number)
  }),
  'block-owner': object({ ...ownership, hash: optional(text) }),
  'block-pusher': marker,
  coupon: object({
    id: text,
    hash: text,
    amount: text,
    createdAt: number,
    expiresAt: optional(number),
    redeemedBy: optional(text),
    redeemedAt: optional(number),
    isPaid: flag
  }),
  'exchange-rate': object({ currency: text, price: number }),
  webhook: object({
    id: text,
    userId: text,
    url: text,
    events: list(
      oneOf(
        'job.running',
        'job.stalled',
        'job.completed',
        'job.failed',
        'job.aborted',
        'problem.began',
        'problem.ended'
      )
    ),
    createdAt: number,
    lastError: optional(text),
    sealed: text
  }),
  delivery: object({
    id: text,
    webhookId: text,
    seq: number,
    body: text,
    madeAt: number,
    failures: number,
    nextAt: number
  }),
  'told-state': text,
  'told-problems': list(text),
  'command-job': object({
    id: text,
    name: text,
    createdAt: number,
    priority: number,
    gpus: optional(number),
    state: oneOf('RUNNING', 'COMPLETED', 'FAILED', 'CANCELLED'),
    endedAt: optional(number),
    total: number,
    succeeded: number,
    failed: number,
    attempts: number,
    succeededOn: optional(dictionary(number)),
    isResumable: optional(boolean),
    commitsFiles: flag,
    isPaused: flag,
    history: optional(jobHistory),
    after: optional(list(text)),
    reason: optional(reasonRecord),
    warnings: list(text),
    error: optional(storedError)
  })
}
