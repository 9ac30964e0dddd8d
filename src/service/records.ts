import type { Template } from '../model/block.ts'
import type { JobError } from '../model/job.ts'
import type { Reason } from '../model/reasons.ts'
import type { HistoryEntry } from '../model/job-history.ts'

// Types of the records stored in tables.ts.

type Role = 'admin' | 'member'

/** A person, or a program, that may use this coordinator. */
export interface User {
  /** also names the account in the ledger */
  readonly id: string
  readonly name: string
  readonly email: string
  readonly role: Role
  readonly createdAt: number
  /** when they last asked for an access token */
  readonly lastLogin?: number
  readonly disabled?: true
  /** self-reported: names, company, address */
  readonly profile?: Readonly<Record<string, unknown>>
  /** set for a volunteer who logged in with an invitation: the worker whose key they proved */
  readonly worker?: string
}

/** Only the key's hash is stored. A fast hash suffices, since the key has 256 bits of entropy. */
export interface ApiKey {
  readonly id: string
  readonly name: string
  readonly userId: string
  readonly hash: string
  readonly issuedAt: number
  readonly expiresAt?: number
  readonly revoked?: true
  /** restricts the key to monitoring routes */
  readonly scope?: 'metrics'
}

/** A credential with which ephemeral workers join. */
export interface JoinTokenRecord {
  readonly id: string
  readonly name: string
  readonly createdAt: number
  readonly expiresAt?: number
  readonly revoked?: true
  /** the secret, encrypted */
  readonly sealed: string
}

/** An invitation for volunteers. It holds no secret. */
export interface InvitationRecord {
  readonly id: string
  readonly name: string
  readonly createdAt: number
  readonly expiresAt?: number
  readonly revoked?: true
  /** whether volunteers may log in with it */
  readonly spending: boolean
  /** multiaddrs that the operator named */
  readonly addresses: readonly string[]
  /** it opens the public page; `origin` is that of a reverse proxy */
  readonly web?: { readonly origin?: string }
}

/** ByteChips for the first user to redeem the code, which is not stored. */
export interface Coupon {
  /** prefix of the code */
  readonly id: string
  readonly hash: string
  /** ByteChips */
  readonly amount: string
  readonly createdAt: number
  readonly expiresAt?: number
  readonly redeemedBy?: string
  readonly redeemedAt?: number
  /** credited in the ledger */
  readonly isPaid?: true
}

/** The operator's price for ByteChips. */
export interface ExchangeRate {
  /** such as USD */
  readonly currency: string
  /** price of one ByteChip */
  readonly price: number
}

/** Owner and visibility of a pushed block. */
export interface Ownership {
  /** the id of a user */
  readonly owner: string
  readonly isPublic: boolean
  readonly createdAt: number
  readonly updatedAt: number
  /** the block this record applies to; absent if it was registered outside the catalog */
  readonly hash?: string
}

/** The fields of a secret that the API returns. */
export interface Secret {
  /** chosen by its user */
  readonly id: string
  readonly name: string
  readonly secretType: string
  readonly accessKey: string
  readonly params: Readonly<Record<string, string>>
  readonly expiresAt?: number
  readonly createdAt: number
}

export interface StoredSecret extends Secret {
  /** the secret key, encrypted */
  readonly sealed: string
  /** the session token of temporary keys, encrypted */
  readonly sealedToken?: string
}

/** A dashboard session. Its two secrets are stored as hashes. */
export interface Session {
  /** hash of the secret in its cookie */
  readonly id: string
  /** hash of the secret in the dashboard's local storage */
  readonly proof: string
  readonly userId: string
  /** the API key used to sign in; the session is valid only as long as the key */
  readonly keyId?: string
  readonly endsAt: number
}

export interface StoredTemplate extends Template {
  /** the id of its user */
  readonly owner: string
  readonly isPublic: boolean
  /** name of the block it was bundled with; absent if stored directly */
  readonly cameWith?: string
  /** meaningful only while public */
  readonly publicSince: number
  readonly createdAt: number
  readonly updatedAt: number
}

export const WEBHOOK_EVENTS = [
  'job.running',
  'job.stalled',
  'job.completed',
  'job.failed',
  'job.aborted',
  'problem.began',
  'problem.ended'
] as const
export type WebhookEvent = (typeof WEBHOOK_EVENTS)[number]

/** A URL that receives a user's job events. */
export interface Webhook {
  readonly id: string
  readonly userId: string
  readonly url: string
  readonly events: readonly WebhookEvent[]
  readonly createdAt: number
  /** absent if the last delivery succeeded */
  readonly lastError?: string
}

export interface StoredWebhook extends Webhook {
  /** the signing secret, encrypted */
  readonly sealed: string
}

export interface Delivery {
  /** stable across retries, so that receivers can deduplicate */
  readonly id: string
  readonly webhookId: string
  readonly seq: number
  readonly body: string
  readonly madeAt: number
  readonly failures: number
  readonly nextAt: number
}

/** All that the database holds of a command job: neither its commands nor its environment. */
export interface CommandJobRecord {
  readonly id: string
  readonly name: string
  readonly createdAt: number
  readonly priority: number
  /** for each command */
  gpus?: number
  state: 'RUNNING' | 'COMPLETED' | 'FAILED' | 'CANCELLED'
  endedAt?: number
  total: number
  succeeded: number
  failed: number
  attempts: number
  /** successful attempts, by peer id */
  succeededOn?: Record<string, number>
  /** its client opens it again after a restart of the coordinator */
  isResumable?: boolean
  /** its client keeps a commit log, without which the job is not complete */
  commitsFiles?: true
  isPaused?: true
  history?: readonly HistoryEntry[]
  /** ids of the jobs that it follows */
  after?: readonly string[]
  /** set while its client waits for those, and has submitted nothing */
  reason?: Reason
  warnings: readonly string[]
  error?: JobError
}
