import { stored } from '../../kernel/stored.ts'
import type {
  ApiKey,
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

// what the service for people keeps in the coordinator's database, beside the coordinator's own tables

/** by id */
export const USERS = stored('user').collection<User>()
/** by id */
export const API_KEYS = stored('api-key').collection<ApiKey>()
/** access tokens that were signed out before their end, by id, with that end */
export const ENDED_TOKENS = stored('ended-token').collection<number>()
/** browsers that are signed in, by the hash of their cookie */
export const SESSIONS = stored('session').collection<Session>()
/** by user, type and id */
export const SECRETS = stored('secret').collection<StoredSecret>()
/** by user and id */
export const TEMPLATES = stored('template').collection<StoredTemplate>()
/** by job id */
export const ORDERS = stored('order').collection<Order>()
/** by tag */
export const BLOCK_OWNERS = stored('block-owner').collection<Ownership>()
/** who has pushed a block that is given secrets, by its hash and the user */
export const BLOCK_PUSHERS = stored('block-pusher').collection<true>()
/** by id */
export const COUPONS = stored('coupon').collection<Coupon>()
export const EXCHANGE_RATE = stored('exchange-rate').value<ExchangeRate>()
/** by id */
export const WEBHOOKS = stored('webhook').collection<StoredWebhook>()
/** what webhooks were not told yet, by webhook and number */
export const DELIVERIES = stored('delivery').collection<Delivery>()
/** the last state of each job that its user's webhooks know, by job id */
export const TOLD_STATES = stored('told-state').collection<string>()
/** by job id */
export const COMMAND_JOBS = stored('command-job').collection<CommandJobRecord>()
