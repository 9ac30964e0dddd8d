import { type Static, Type } from '@sinclair/typebox'
import { userAccount } from '../../ledger/accounts.ts'
import { BYC_PATTERN } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Coupon } from '../../service/records.ts'
import type { Service } from '../../service/service.ts'
import { IdempotencyHeaders, seedOf } from '../idempotency.ts'
import {
  about,
  DONE,
  forAdmins,
  GenericResponse,
  PageBody,
  paged,
  PageQuery,
  Pagination,
  type Routes,
  streams,
  Time,
  timeOf
} from './common-schemas.ts'
import { csvOf, Transaction, TRANSACTION_ORDERINGS, transactionsOf } from './transactions.ts'

const Balance = Type.Object({
  accountId: Type.String(),
  totalBalance: Type.Number({ description: 'ByteChips, with the earnings of workers linked to you' }),
  availableBalance: Type.Number({ description: 'ByteChips that no job has set aside' }),
  amountDue: Type.Number()
})
export type BalanceView = Static<typeof Balance>
const TransactionPage = Type.Object({ pagination: Pagination, data: Type.Array(Transaction) })
const NetQuery = Type.Object({
  net: Type.Optional(Type.Boolean({ description: 'one row per job with its cost, instead of its budget and refund' }))
})
const TransactionQuery = Type.Object({ ...PageQuery.properties, ...NetQuery.properties })
const Filter = Type.Object({
  ...PageBody.properties,
  ...NetQuery.properties,
  transactionType: Type.Optional(Type.String({ maxLength: 32, examples: ['payment'] })),
  jobId: Type.Optional(Type.String({ maxLength: 64 })),
  from: Type.Optional(Type.String({ format: 'date-time' })),
  to: Type.Optional(Type.String({ format: 'date-time' }))
})

/** Balances, transactions and coupons. Amounts are ByteChips. */
export function walletRoutes(server: Routes, service: Service): void {
  const { ledger } = service.coordinator
  balanceRoute(server, service)
  server.get(
    '/transactions',
    about('Your transactions, newest first', { querystring: TransactionQuery, response: TransactionPage }),
    async ({ user, query }) => {
      const rows = await transactionsOf(ledger, user.id, query.net)
      const { items, pagination } = paged(rows, query, TRANSACTION_ORDERINGS)
      return { pagination, data: [...items] }
    }
  )
  server.post(
    '/transactions/filter',
    about('Filter your transactions', { body: Filter, response: TransactionPage }),
    async ({ user, body: { pagination: page = {}, orderBy, transactionType, jobId, from, to, net } }) => {
      const found = (await transactionsOf(ledger, user.id, net)).filter(
        row =>
          (transactionType === undefined || row.transactionType === transactionType) &&
          (jobId === undefined || row.relatedEntity.id === jobId) &&
          (from === undefined || Date.parse(row.createdAt) >= Date.parse(from)) &&
          (to === undefined || Date.parse(row.createdAt) <= Date.parse(to))
      )
      const { items, pagination } = paged(found, { ...page, orderBy }, TRANSACTION_ORDERINGS)
      return { pagination, data: [...items] }
    }
  )
  server.get(
    '/transactions/csv',
    about('Your transactions as CSV', { querystring: NetQuery, response: streams('text/csv') }),
    async ({ user, query }, reply) =>
      await reply
        .headers({
          'content-type': 'text/csv; charset=utf-8',
          'content-disposition': 'attachment; filename="transactions.csv"'
        })
        .send(csvOf(await transactionsOf(ledger, user.id, query.net)))
  )
  rateRoutes(server, service)
  couponRoutes(server, service)
}

/** ByteNite clients also request this under `/customer/wallet`. */
export function balanceRoute(server: Routes, { coordinator: { ledger } }: Service, url = '/balance'): void {
  server.get(url, about('Your balance', { hide: url !== '/balance', response: Balance }), async ({ user }) => {
    const accountId = userAccount(user.id)
    const account = ledger.funds(user.id)
    return {
      accountId,
      totalBalance: Number(account.balance),
      availableBalance: Number(account.available),
      amountDue: 0
    }
  })
}

const Currency = Type.String({ pattern: '^[A-Za-z]{3}$', examples: ['USD'] })
const RateQuery = Type.Object({
  currency: Type.Optional(Currency),
  currencyAmount: Type.Optional(Type.Number({ minimum: 0, maximum: 1e12, description: 'default 1' }))
})
const Rate = Type.Object({
  currency: Type.String(),
  currencyAmount: Type.Number(),
  exchangeRate: Type.Number({ description: 'ByteChips for one unit of the currency' }),
  amount: Type.Number({ description: 'ByteChips' })
})
const NewRate = Type.Object({
  currency: Currency,
  price: Type.Number({ minimum: 1e-9, maximum: 1e9, description: 'what one ByteChip costs', examples: [0.0331] })
})

function rateRoutes(server: Routes, { coupons }: Service): void {
  server.get(
    '/exchange_rate',
    about('The exchange rate', { querystring: RateQuery, response: Rate }),
    async ({ query: { currency, currencyAmount = 1 } }) => {
      const rate = await coupons.rate()
      if (rate === undefined || (currency ?? rate.currency).toUpperCase() !== rate.currency)
        throw new NightshiftError(
          'NS_E_USAGE',
          rate === undefined ? 'this coordinator sells no ByteChips' : `ByteChips are sold for ${rate.currency} only`,
          { remedy: 'ask its operator, who can set a rate with "nightshift wallet rate"' }
        )
      const exchangeRate = 1 / rate.price
      return { currency: rate.currency, currencyAmount, exchangeRate, amount: currencyAmount * exchangeRate }
    }
  )
  server.put(
    '/exchange_rate',
    forAdmins('Set what a ByteChip costs', { body: NewRate, response: NewRate }),
    async ({ body: { currency, price } }) => {
      const rate = { currency: currency.toUpperCase(), price }
      await coupons.setRate(rate)
      return rate
    }
  )
}

const CouponSchema = Type.Object({
  id: Type.String({ description: 'the beginning of its code' }),
  amount: Type.String({ description: 'ByteChips' }),
  createdAt: Time,
  expiresAt: Time,
  redeemedBy: Type.Union([Type.String(), Type.Null()]),
  redeemedAt: Time
})
export type CouponView = Static<typeof CouponSchema>

const publishedCoupon = (coupon: Coupon): CouponView => ({
  id: coupon.id,
  amount: coupon.amount,
  createdAt: timeOf(coupon.createdAt),
  expiresAt: timeOf(coupon.expiresAt),
  redeemedBy: coupon.redeemedBy ?? null,
  redeemedAt: timeOf(coupon.redeemedAt)
})
const NewCoupon = Type.Object({
  amount: Type.String({ pattern: BYC_PATTERN.source, description: 'ByteChips', examples: ['100'] }),
  expiresIn: Type.Optional(
    Type.Number({ exclusiveMinimum: 0, maximum: 1e9, description: 'seconds; default: never expires' })
  )
})
/** ByteNite's name for this field is unknown, so all plausible ones are accepted. */
const Code = Type.Optional(Type.String({ minLength: 1, maxLength: 100 }))
const Redeem = Type.Object({ couponCode: Code, coupon: Code, code: Code })
const Redeemed = Type.Object({ ...GenericResponse.properties, amount: Type.Number({ description: 'ByteChips' }) })

function couponRoutes(server: Routes, { coupons, key }: Service): void {
  server.post(
    '/redeem_coupon',
    about('Redeem a coupon', { body: Redeem, response: Redeemed, config: { rateLimit: { max: 30 } } }),
    async ({ user, body: { couponCode, coupon, code } }) => {
      const { amount } = await coupons.redeem(user.id, couponCode ?? coupon ?? code ?? '')
      return { ...DONE, message: `${amount} ByteChips were added`, amount: Number(amount) }
    }
  )
  server.post(
    '/coupons',
    forAdmins('Create a coupon. Its code is shown only here', {
      headers: IdempotencyHeaders,
      body: NewCoupon,
      response: Type.Object({ code: Type.String(), coupon: CouponSchema })
    }),
    async request => {
      const { amount, expiresIn } = request.body
      const expiresAt = expiresIn === undefined ? undefined : Date.now() + expiresIn * 1000
      const { code, coupon } = await coupons.create(amount, expiresAt, seedOf(key, request))
      return { code, coupon: publishedCoupon(coupon) }
    }
  )
  server.get(
    '/coupons',
    forAdmins('All coupons', { response: Type.Object({ coupons: Type.Array(CouponSchema) }) }),
    async () => ({ coupons: (await coupons.list()).map(publishedCoupon) })
  )
}
