import { stored } from '../kernel/stored.ts'
import type { PageSettings } from '../model/lab-page.ts'
import type {
  ApiKey,
  InvitationRecord,
  JoinTokenRecord,
  User,
  Coupon,
  ExchangeRate,
  Ownership,
  StoredSecret,
  Session,
  StoredTemplate,
  Delivery,
  StoredWebhook,
  CommandJobRecord
} from './records.ts'
import type { Order } from './stored-order.ts'

// The service layer's tables in the coordinator's database.

/** by id */
export const USERS = stored('user').collection<User>()
/** by id */
export const API_KEYS = stored('api-key').collection<ApiKey>()
/** by id */
export const JOIN_TOKENS = stored('join-token').collection<JoinTokenRecord>()
/** by id */
export const INVITATIONS = stored('invitation').collection<InvitationRecord>()
/** present once the API is served over libp2p; holds the coordinator's public name */
export const PEER_API = stored('peer-api').value<{ readonly name?: string; readonly description?: string }>()
export const LAB_PAGE = stored('lab-page').value<PageSettings>()
/** expiry times of revoked access tokens, by token id */
export const REVOKED_TOKENS = stored('ended-token').collection<number>()
/** by cookie hash */
export const SESSIONS = stored('session').collection<Session>()
/** by user, type and id */
export const SECRETS = stored('secret').collection<StoredSecret>()
/** by user and id */
export const TEMPLATES = stored('template').collection<StoredTemplate>()
/** by job id */
export const ORDERS = stored('order').collection<Order>()
/** by tag */
export const BLOCK_OWNERS = stored('block-owner').collection<Ownership>()
/** who pushed each privileged block, by block hash and user */
export const BLOCK_PUSHERS = stored('block-pusher').collection<true>()
/** by id */
export const COUPONS = stored('coupon').collection<Coupon>()
export const EXCHANGE_RATE = stored('exchange-rate').value<ExchangeRate>()
/** by id */
export const WEBHOOKS = stored('webhook').collection<StoredWebhook>()
/** pending deliveries, by webhook and sequence number */
export const DELIVERIES = stored('delivery').collection<Delivery>()
/** last state reported to webhooks, by job id */
export const NOTIFIED_STATES = stored('told-state').collection<string>()
/** by webhook: the codes of the current problems that it was told of */
export const NOTIFIED_PROBLEMS = stored('told-problems').collection<readonly string[]>()
/** by job id */
export const COMMAND_JOBS = stored('command-job').collection<CommandJobRecord>()
