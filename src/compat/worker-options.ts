import type { ServedWorkerOptions } from '../api/worker.ts'
import { faultyWorker, type WorkerFaults } from '../cluster/chaos/faults.ts'
import { NightshiftError } from '../model/errors.ts'
import { DEFAULT_PRICES, priceContradiction, type PriceRules } from '../model/owner-rules.ts'
import { systemRandom } from '../node/system-services.ts'

/** Flags of `nightshift worker` in 7e27023; cli/flags.ts defines them. */
export interface LegacyWorkerFlags extends Pick<WorkerFaults, 'lie' | 'onOff' | 'secretive'> {
  readonly tariff?: Pick<PriceRules, 'core' | 'gib' | 'gpu'>
  readonly priceScript?: string
  readonly minPrice?: number
  readonly maxPrice?: number
  readonly allowImage?: string[]
  readonly denyImage?: string[]
  readonly owner?: string
  /** milliseconds */
  readonly slow?: number
  /** percent */
  readonly flaky?: number
}

export function withLegacyFlags(options: ServedWorkerOptions, flags: LegacyWorkerFlags): ServedWorkerOptions {
  const { tariff, priceScript, allowImage: allow = [], denyImage: deny = [], lie, onOff, secretive, flaky } = flags
  if (tariff !== undefined && priceScript !== undefined)
    throw new NightshiftError('NS_E_CONFIG', '--tariff and --price-script contradict each other', {
      remedy: 'leave one of them out'
    })
  const faults = { lie, onOff, secretive, slowMs: flags.slow, flaky: flaky && flaky / 100 }
  const isFaulty = Object.values(faults).some(fault => fault !== undefined)
  return {
    ...options,
    belongsTo: flags.owner,
    containers: options.containers && { ...options.containers, names: { allow, deny } },
    price: perChunkPrices({
      ...(tariff === undefined ? {} : { strategy: 'tariff', ...tariff }),
      ...(priceScript === undefined ? {} : { strategy: 'script', script: [priceScript] }),
      minimum: flags.minPrice,
      maximum: flags.maxPrice
    }),
    hook: isFaulty ? slots => faultyWorker(faults, systemRandom, slots) : options.hook
  }
}

/** In 7e27023 `minimum` and `maximum` were per chunk. Today's settings of the same names are per hour. */
export function perChunkPrices({ minimum = null, maximum = null, ...rules }: Partial<PriceRules>): Partial<PriceRules> {
  const conflict = priceContradiction({ ...DEFAULT_PRICES, ...rules, minimum, maximum })
  if (conflict !== undefined)
    throw new NightshiftError(
      'NS_E_CONFIG',
      `the price's ${conflict.one} and ${conflict.other} contradict each other: ${conflict.why}`
    )
  return { ...rules, minPerChunk: minimum ?? undefined, maxPerChunk: maximum ?? undefined }
}
