import type { AgreedPay } from '../../market/pricing.ts'
import type { Attempt } from '../attempt.ts'

/** The terms that the worker was given. */
export function termsOf({ price, mostMs, ceiling, ceilingMs }: Attempt): AgreedPay {
  return ceiling === undefined ? { price, mostMs } : { price: ceiling, mostMs: ceilingMs }
}
