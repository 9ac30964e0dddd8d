// A direct job leaves its data in its buckets. See docs/buckets.md.
import { isRemote, kindOf } from './address.ts'
import type { DataLocation } from './block.ts'
import { MIB } from './units.ts'

/** Below a destination, the directory in which accepted results wait for their final names. */
export const STAGING_DIR = '.nightshift-staging'

/** Smaller content goes through the coordinator, which takes fewer requests. */
export const MIN_SIGNED_BYTES = MIB

/** Lifetime of a signed request. A transfer that has begun by then continues. */
export const SIGNATURE_TTL_MS = 300_000

/** An HTTP request that needs no credentials. The signature covers the headers. */
export interface SignedRequest {
  readonly url: string
  readonly headers: Readonly<Record<string, string>>
}

/** Which workers may write to a destination with a signed request, given what its server enforces. */
export type SignedWriters = 'any' | 'trusted' | 'none'

export interface DirectView {
  readonly writers: SignedWriters
}

export const isBucket = (location: DataLocation | undefined): location is DataLocation =>
  location !== undefined && isRemote(location) && kindOf(location) !== 'url'

export const isPassthrough = (engine: object): boolean => 'builtin' in engine && engine.builtin === 'passthrough'

interface JobShape {
  readonly dataSource?: DataLocation
  readonly inputFrom?: string
  readonly dataDestination?: DataLocation
  readonly partitioner: object
  readonly assembler: object
  readonly config: { readonly open?: boolean }
}

/** What a job lacks to run directly; undefined if nothing. */
export function whyNotDirect({ dataSource, inputFrom, dataDestination, ...spec }: JobShape): string | undefined {
  if (spec.config.open === true) return 'a job that is not open'
  if (!isBucket(dataSource) && inputFrom === undefined) return 'an --input in a bucket, or job:ID'
  if (!isBucket(dataDestination)) return 'an --out in a bucket'
  if (!isPassthrough(spec.partitioner)) return 'one chunk per object: --partitioner passthrough'
  return isPassthrough(spec.assembler) ? undefined : '--assembler passthrough'
}

export const STAGING_COST =
  'each result is written twice; a retention or a minimum storage duration bills the deleted copy too'
