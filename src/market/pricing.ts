import { tariff } from '../model/bytechip.ts'
import { isCompoundSelector, memoryGibOf, pickGpus, type SelectableGpu } from '../model/gpu-selection.ts'
import { announcedGpus, gpuCountOf, offeredGpus } from '../model/gpu.ts'
import type { OfferView, RequirementsView, Isolation } from '../model/machine.ts'
import { type Reason, reason, type ReasonCode } from '../model/reasons.ts'
import type { PriceRules } from '../model/owner-rules.ts'

/** A chunk is priced for at least one core and one GiB. */
const MIN_CORES = 1
const MIN_MEMORY_MIB = 1024

/**
 * Price of one chunk in units: tariff of the machine share it asks for, times the
 * estimated work, times the worker's price level (per mille of the suggested tariff).
 * @param workMs estimated work of a chunk in milliseconds, at least 1
 */
export function chunkPrice(needs: RequirementsView, workMs: number, priceLevel: number): bigint {
  const perMs = tariff(Math.max(MIN_CORES, needs.minCores), Math.max(MIN_MEMORY_MIB, needs.minMemoryMiB))
  return (perMs * BigInt(Math.max(1, Math.ceil(workMs))) * BigInt(priceLevel)) / 1000n
}

/** A lease's payment terms: the maximum payment and the run time that it covers. */
export interface AgreedPay {
  /** units */
  readonly price: bigint
  /** if unset, the price is flat */
  readonly mostMs?: number
}

/** Extends a bid's rate to the task timeout, capped at the per-chunk limit. */
export function agreedPay(asked: bigint, estimatedMs: number, timeoutMs: number, limit: bigint): Required<AgreedPay> {
  const mostMs = Math.max(1, Math.ceil(estimatedMs), Math.floor(timeoutMs))
  const price = priceFor(asked, estimatedMs, mostMs)
  return price <= limit ? { price, mostMs } : cappedPay({ price, mostMs }, limit)
}

/** Cost of `ms` at a bid's rate, units. */
export function priceFor(asked: bigint, estimatedMs: number, ms: number): bigint {
  return (asked * BigInt(ms)) / BigInt(Math.max(1, Math.ceil(estimatedMs)))
}

/** The same rate with a lower cap. */
export function cappedPay({ price, mostMs }: Required<AgreedPay>, limit: bigint): Required<AgreedPay> {
  return { price: limit, mostMs: Math.max(1, Number((BigInt(mostMs) * limit) / price)) }
}

/** Payment for a run of `ranMs`, units. */
export function payFor({ price, mostMs }: AgreedPay, ranMs: number): bigint {
  if (mostMs === undefined || ranMs >= mostMs) return price
  const ms = BigInt(Math.max(1, Math.ceil(ranMs)))
  return (price * ms + BigInt(mostMs) - 1n) / BigInt(mostMs)
}

/** Value of the unpaid time beyond the agreed maximum, units. */
export function unpaidFor({ price, mostMs }: AgreedPay, ranMs: number): bigint {
  return mostMs === undefined || ranMs <= mostMs ? 0n : priceFor(price, mostMs, Math.ceil(ranMs - mostMs))
}

/** Owner's tariffs: ByteChips for an hour of one core, of one GiB of memory, and of one GPU. */
type Tariffs = Pick<PriceRules, 'core' | 'gib' | 'gpu'>

/** One ByteChip per hour in units per millisecond. */
const UNITS_PER_MS = 1000

/**
 * Price of one chunk in units, by the owner's tariffs.
 * @param devices the machine's GPUs
 */
export function tariffPrice(
  needs: RequirementsView,
  workMs: number,
  { core, gib, gpu }: Tariffs,
  devices: readonly SelectableGpu[] = []
): bigint {
  const gpus = gpuCountOf(announcedGpus(needs), devices)
  const perHour =
    core * Math.max(MIN_CORES, needs.minCores) +
    (gib * Math.max(MIN_MEMORY_MIB, needs.minMemoryMiB)) / 1024 +
    gpu * gpus
  return BigInt(Math.ceil(perHour * UNITS_PER_MS * Math.max(1, Math.ceil(workMs))))
}

/** A price within the owner's bounds, in units. */
export function clampPrice(price: bigint, minimum: bigint | undefined, maximum: bigint | undefined): bigint {
  if (minimum !== undefined && price < minimum) return minimum
  return maximum !== undefined && price > maximum ? maximum : price
}

const STRENGTH: Readonly<Record<Isolation, number>> = { process: 0, browser: 1, namespaces: 2, container: 3 }

/** The offer's isolation applies to all platforms except containers. */
function isolationOf(platform: string, offer: Pick<OfferView, 'isolation'>): Isolation {
  return platform === 'docker' ? 'container' : offer.isolation
}

/** The offer fields that requirements are matched against. */
type OfferedMachine = Pick<
  OfferView,
  | 'platforms'
  | 'cores'
  | 'memoryMiB'
  | 'diskMiB'
  | 'gpus'
  | 'isolation'
  | 'egress'
  | 'arch'
  | 'runtimes'
  | 'gpuMemory'
  | 'whyNoGpus'
  | 'whyNoContainers'
>

/**
 * Truncates lists in messages: an offer's can have 16,000 characters, and every waiting job formats it in every turn.
 */
const LISTED_CHARS = 200

function listed(names: readonly string[]): string {
  let text = ''
  for (const name of names) {
    if (text.length + name.length > LISTED_CHARS) return `${text} …`
    text += text === '' ? name : `, ${name}`
  }
  return text
}

function because(cause: string | undefined): string {
  return cause === undefined ? '' : `: ${cause}`
}

function gpuMismatch({ gpus: selectors, gpuCount }: RequirementsView, offer: OfferedMachine): string | undefined {
  if (offer.gpus.length < gpuCount) return `needs ${gpuCount} GPUs, offers ${offer.gpus.length}`
  if (selectors.length === 0) return undefined
  const isCompound = selectors.some(isCompoundSelector)
  const needed = `needs GPU ${selectors.join(', ')}`
  const devices = offeredGpus(offer)
  if (pickGpus(devices, selectors) !== undefined) return undefined
  const names = isCompound ? devices.map(device => `${device.model} with ${memoryGibOf(device)} GiB`) : offer.gpus
  return `${needed}, offers ${listed(names) || 'none'}`
}

/** Every reason why a machine does not fit; empty when it fits. */
export function mismatches(needs: RequirementsView, offer: OfferedMachine): readonly Reason[] {
  const reasons: Reason[] = []
  const add = (code: ReasonCode, text: string): number => reasons.push(reason(code, text))
  if (!offer.platforms.includes(needs.platform)) {
    const offered = listed(offer.platforms) || 'none'
    const cause = needs.platform === 'docker' ? because(offer.whyNoContainers) : ''
    add('PLATFORM_MISSING', `needs platform ${needs.platform}, offers ${offered}${cause}`)
  }
  // a fractional core satisfies a one-core requirement; the advertised speed reflects it
  if (Math.max(1, offer.cores) < needs.minCores)
    add('CORES_TOO_FEW', `needs ${needs.minCores} cores, offers ${offer.cores}`)
  if (offer.memoryMiB < needs.minMemoryMiB)
    add('MEMORY_TOO_SMALL', `needs ${needs.minMemoryMiB} MiB of memory, offers ${offer.memoryMiB} MiB`)
  if (offer.diskMiB < needs.minDiskMiB)
    add('DISK_TOO_SMALL', `needs ${needs.minDiskMiB} MiB of disk, offers ${offer.diskMiB} MiB`)
  const gpuProblem = gpuMismatch(needs, offer)
  if (gpuProblem !== undefined) add('GPU_MISSING', gpuProblem + because(offer.whyNoGpus))
  const isolation = isolationOf(needs.platform, offer)
  if (STRENGTH[isolation] < STRENGTH[needs.isolation])
    add('ISOLATION_TOO_WEAK', `needs isolation ${needs.isolation} or better, offers ${isolation}`)
  // the machine owner's apps may use its network
  const allowsEgress = needs.platform === 'host' || (needs.platform === 'docker' && offer.egress)
  if (needs.network !== 'none' && !allowsEgress) {
    const refuser = needs.platform === 'docker' ? 'this machine' : needs.platform
    add('NETWORK_REFUSED', `asks for network ${needs.network}, ${refuser} gives none`)
  }
  const archs = [needs.arch, ...(needs.variantArchs ?? [])]
  if (needs.arch !== '' && !archs.includes(offer.arch))
    add('ARCH_MISMATCH', `its image is for ${archs.join(' and ')}, this machine offers ${offer.arch}`)
  if (needs.runtime !== '' && !offer.runtimes.includes(needs.runtime)) {
    const offered = listed(offer.runtimes) || 'none by name'
    add('RUNTIME_MISSING', `needs the container runtime ${needs.runtime}, offers ${offered}`)
  }
  return reasons
}
