import type { Template } from '../../model/block.ts'
import type { JobError } from '../../model/job.ts'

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
  /** what users say of themselves: names, company, address */
  readonly profile?: Readonly<Record<string, unknown>>
}

/** A key that a program shows. Only its hash is stored; the key has 256 bits of chance, so a fast hash is enough. */
export interface ApiKey {
  readonly id: string
  readonly name: string
  readonly userId: string
  readonly hash: string
  readonly issuedAt: number
  readonly expiresAt?: number
  readonly revoked?: true
}

/** ByteChips for the first user who shows its code. The code itself is not stored. */
export interface Coupon {
  /** the beginning of the code, by which its maker knows it */
  readonly id: string
  readonly hash: string
  /** ByteChips */
  readonly amount: string
  readonly createdAt: number
  readonly expiresAt?: number
  readonly redeemedBy?: string
  readonly redeemedAt?: number
  /** the ledger has booked it */
  readonly isPaid?: true
}

/** What the operator takes for a ByteChip. */
export interface ExchangeRate {
  /** such as USD */
  readonly currency: string
  /** price of one ByteChip */
  readonly price: number
}

/** Whose a pushed block is, and who else may use it. */
export interface Ownership {
  /** the id of a user */
  readonly owner: string
  readonly isPublic: boolean
  readonly createdAt: number
  readonly updatedAt: number
  /** of the block that this was said of; absent for one that was registered without the catalog */
  readonly hash?: string
}

/** What may be told of a secret. */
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

/** A browser that is signed in. Of its two secrets only hashes are kept. */
export interface Session {
  /** hash of the secret in its cookie */
  readonly id: string
  /** hash of the secret that the page keeps */
  readonly proof: string
  readonly userId: string
  /** the API key it signed in with, whose end is also its own */
  readonly keyId?: string
  readonly endsAt: number
}

export interface StoredTemplate extends Template {
  /** the id of its user */
  readonly owner: string
  readonly isPublic: boolean
  /** the name of the block in whose folder it was; none where its user stored it */
  readonly cameWith?: string
  /** says nothing while it is private */
  readonly publicSince: number
  readonly createdAt: number
  readonly updatedAt: number
}

/** What a webhook can be told of. */
export const WEBHOOK_EVENTS = ['job.running', 'job.stalled', 'job.completed', 'job.failed', 'job.aborted'] as const
export type WebhookEvent = (typeof WEBHOOK_EVENTS)[number]

/** An address of a user that hears of their jobs. */
export interface Webhook {
  readonly id: string
  readonly userId: string
  readonly url: string
  readonly events: readonly WebhookEvent[]
  readonly createdAt: number
  /** why the last message did not arrive; absent when it did */
  readonly lastError?: string
}

export interface StoredWebhook extends Webhook {
  /** what its messages are signed with, encrypted */
  readonly sealed: string
}

/** A message that has not arrived yet. */
export interface Delivery {
  /** the same at every try, so that a receiver can tell repetitions */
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
  state: 'RUNNING' | 'COMPLETED' | 'FAILED' | 'CANCELLED'
  endedAt?: number
  total: number
  succeeded: number
  failed: number
  attempts: number
  /** successful attempts, by peer id */
  succeededOn?: Record<string, number>
  warnings: readonly string[]
  error?: JobError
}
