import { chunkPrice, clampPrice, tariffPrice } from '../market/pricing.ts'
import { unitsOf } from '../model/bytechip.ts'
import { isLendable, type RequirementsView } from '../model/machine.ts'
import { DEFAULT_PRICES, type PriceRules } from '../model/owner-rules.ts'
import type { WorkerState } from './state.ts'

/** The effective price rules. The owner's settings override startup options. */
export function priceRules({ config, owner }: WorkerState): PriceRules {
  return { ...DEFAULT_PRICES, level: config.priceLevel, ...config.price, ...owner.rules?.price }
}

/** The price by level or tariff, in units; undefined where the price script decides. */
export function ownPrice(state: WorkerState, needs: RequirementsView, workMs: number): bigint | undefined {
  const rules = priceRules(state)
  if (rules.strategy === 'script') return undefined
  const gpus = state.machine.hardware.gpus.filter(isLendable)
  return clampToPriceRules(
    rules,
    rules.strategy === 'level' ? chunkPrice(needs, workMs, rules.level) : tariffPrice(needs, workMs, rules, gpus),
    workMs
  )
}

/** Clamps a price to the owner's hourly bounds, falling back to per-chunk bounds. */
export function clampToPriceRules(
  { minimum, maximum, minPerChunk, maxPerChunk }: PriceRules,
  price: bigint,
  workMs: number
): bigint {
  const ofWork = (hourly: number): bigint => (unitsOf(hourly) * BigInt(Math.max(1, Math.ceil(workMs)))) / HOUR_MS
  const ofChunk = (byc?: number) => (byc === undefined ? undefined : unitsOf(byc))
  return clampPrice(
    price,
    minimum === null ? ofChunk(minPerChunk) : ofWork(minimum),
    maximum === null ? ofChunk(maxPerChunk) : ofWork(maximum)
  )
}

const HOUR_MS = 3_600_000n

/** The price level in offers, per mille of the suggested tariff for one core and one GiB. Only bids are binding. */
export function advertisedLevel(state: WorkerState): number {
  const { strategy, level, core, gib } = priceRules(state)
  return strategy === 'tariff' ? Math.max(1, Math.round((core + gib) * 1000)) : level
}
