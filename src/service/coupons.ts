import { createHash } from 'node:crypto'
import type { LedgerAccess } from '../coordinator/access/ledger.ts'
import { createSemaphore } from '../util/limits/semaphore.ts'
import { formatByc, parseByc } from '../model/bytechip.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Clock, Random, Store } from '../model/services.ts'
import { COUPONS, EXCHANGE_RATE } from './tables.ts'
import type { Coupon, ExchangeRate } from './records.ts'

const CODE_CHARS = 20
const ID_CHARS = 8
/** excludes look-alike characters */
const ALPHABET = 'ABCDEFGHJKLMNPQRSTUVWXYZ23456789'

/** Coupons of this coordinator, and its exchange rate. */
export class Coupons {
  readonly #store: Store
  readonly #clock: Clock
  readonly #random: Random
  readonly #ledger: LedgerAccess
  readonly #mutex = createSemaphore(1)

  constructor(store: Store, clock: Clock, random: Random, ledger: LedgerAccess) {
    this.#store = store
    this.#clock = clock
    this.#random = random
    this.#ledger = ledger
  }

  /**
   * Creates a coupon. Its code cannot be retrieved later.
   * @param seed the code's random bytes; a coupon that exists already is returned as it is
   */
  async create(
    amount: string,
    expiresAt?: number,
    seed = this.#random.bytes(CODE_CHARS)
  ): Promise<{ readonly code: string; readonly coupon: Coupon }> {
    const letters = [...seed.subarray(0, CODE_CHARS)].map(byte => ALPHABET[byte % ALPHABET.length] ?? '').join('')
    const coupon = await this.#mutex(async () => await this.#create(letters, amount, expiresAt))
    return { code: letters.replace(/(.{4})(?!$)/g, '$1-'), coupon }
  }

  async #create(letters: string, amount: string, expiresAt: number | undefined): Promise<Coupon> {
    const units = parseByc(amount)
    if (units <= 0n) throw new NightshiftError('NS_E_USAGE', 'the coupon amount must be positive')
    const [id, hash] = [letters.slice(0, ID_CHARS), hashOf(letters)]
    const known = await COUPONS.get(this.#store, id)
    if (known?.hash === hash) return known
    if ((await this.list()).length >= LIMITS.coupons)
      throw new NightshiftError('NS_E_TOO_LARGE', `there are ${LIMITS.coupons} coupons, and more are not allowed`)
    const coupon: Coupon = {
      id,
      hash,
      amount: formatByc(units),
      createdAt: this.#clock.now(),
      ...(expiresAt === undefined ? {} : { expiresAt })
    }
    await this.#save(coupon)
    return coupon
  }

  async list(): Promise<readonly Coupon[]> {
    const found: Coupon[] = []
    for await (const coupon of COUPONS.values(this.#store)) found.push(coupon)
    return found.sort((a, b) => b.createdAt - a.createdAt)
  }

  /**
   * Credits a coupon to the user's account. Idempotent for that user.
   * @throws NS_E_COUPON if the coupon is unknown, expired or used
   */
  async redeem(userId: string, code: string): Promise<Coupon> {
    return await this.#mutex(async () => await this.#redeem(userId, code))
  }

  async #redeem(userId: string, code: string): Promise<Coupon> {
    const letters = code.toUpperCase().replace(/[^A-Z0-9]/g, '')
    const coupon = await COUPONS.get(this.#store, letters.slice(0, ID_CHARS) || '-')
    const now = this.#clock.now()
    if (coupon === undefined || coupon.hash !== hashOf(letters))
      throw new NightshiftError('NS_E_COUPON', 'there is no coupon with this code')
    if (coupon.redeemedBy !== undefined && coupon.redeemedBy !== userId)
      throw new NightshiftError('NS_E_COUPON', 'this coupon was used already')
    if (coupon.redeemedBy === undefined && (coupon.expiresAt ?? Infinity) <= now)
      throw new NightshiftError('NS_E_COUPON', 'this coupon has expired')
    if (coupon.isPaid === true) return coupon
    const redeemed: Coupon = { ...coupon, redeemedBy: userId, redeemedAt: coupon.redeemedAt ?? now }
    // Record the claim first. After a crash the user retries, and the ledger deduplicates the top-up.
    await this.#save(redeemed)
    await this.#ledger.topUp(coupon.amount, { user: userId, key: `coupon:${coupon.id}`, note: `coupon ${coupon.id}` })
    const paid: Coupon = { ...redeemed, isPaid: true }
    await this.#save(paid)
    return paid
  }

  async rate(): Promise<ExchangeRate | undefined> {
    return await EXCHANGE_RATE.get(this.#store)
  }

  async setRate(rate: ExchangeRate): Promise<void> {
    await this.#store.batch([EXCHANGE_RATE.put(rate)])
  }

  async #save(coupon: Coupon): Promise<void> {
    await this.#store.batch([COUPONS.put(coupon.id, coupon)])
  }
}

const hashOf = (letters: string): string => createHash('sha256').update(letters).digest('hex')
