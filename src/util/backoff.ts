export interface Backoff {
  /** initial delay, before jitter */
  readonly firstMs: number
  readonly maxMs: number
}

/**
 * Exponential backoff in milliseconds, with ±50% jitter to avoid a thundering herd.
 * @param random in 0..1; 0.5 adds no jitter
 */
export function backoff({ firstMs, maxMs }: Backoff, failures: number, random: number): number {
  const wait = Math.min(maxMs, firstMs * 2 ** Math.max(0, failures - 1))
  return Math.round(wait * (0.5 + random))
}
