import { Collection, StoredValue } from '../kernel/collection.ts'
import type { Coupon, ExchangeRate } from './coupons.ts'
import type { Ownership } from './catalog.ts'
import type { ApiKey, User } from './people.ts'
import type { StoredSecret } from './secrets.ts'
import type { Session } from './sessions.ts'
import type { StoredTemplate } from './templates.ts'
import type { Order } from './stored-order.ts'
import type { Delivery, StoredWebhook } from './webhooks.ts'

// what the service for people keeps in the coordinator's database, beside the coordinator's own tables

/** by id */
export const USERS = new Collection<User>('user')
/** by id */
export const API_KEYS = new Collection<ApiKey>('api-key')
/** access tokens that were signed out before their end, by id, with that end */
export const ENDED_TOKENS = new Collection<number>('ended-token')
/** browsers that are signed in, by the hash of their cookie */
export const SESSIONS = new Collection<Session>('session')
/** by user, type and id */
export const SECRETS = new Collection<StoredSecret>('secret')
/** by user and id */
export const TEMPLATES = new Collection<StoredTemplate>('template')
/** by job id */
export const ORDERS = new Collection<Order>('order')
/** by tag */
export const BLOCK_OWNERS = new Collection<Ownership>('block-owner')
/** who has pushed a block that is given secrets, by its hash and the user */
export const BLOCK_PUSHERS = new Collection<true>('block-pusher')
/** by id */
export const COUPONS = new Collection<Coupon>('coupon')
export const EXCHANGE_RATE = new StoredValue<ExchangeRate>('exchange-rate')
/** by id */
export const WEBHOOKS = new Collection<StoredWebhook>('webhook')
/** what webhooks were not told yet, by webhook and number */
export const DELIVERIES = new Collection<Delivery>('delivery')
/** the last state of each job that its user's webhooks know, by job id */
export const TOLD_STATES = new Collection<string>('told-state')
