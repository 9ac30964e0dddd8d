/**
 * So many batches of this size passed so many audits each. A result that was only audited by chance is a batch of one,
 * with that chance as `audited`.
 */
export interface Samples {
  readonly size: number
  readonly audited: number
  readonly batches: number
}

/**
 * The most wrong results that these audits would all have missed with a probability above `alpha`. It assumes the
 * worst placement: each further wrong result lies in the batch that is least likely to show it. For one batch, this is
 * the hypergeometric bound.
 */
export function maxUndetected(samples: readonly Samples[], alpha: number): number {
  const steps = samples.flatMap(({ size, audited, batches }) =>
    Array.from({ length: Math.ceil(size - audited) }, (_, wrong) => ({
      missChance: 1 - audited / (size - wrong),
      batches
    }))
  )
  let chance = 1
  let wrong = 0
  for (const { missChance, batches } of steps.sort((a, b) => b.missChance - a.missChance))
    for (let batch = 0; batch < batches; batch++) {
      chance *= missChance
      if (chance <= alpha) return wrong
      wrong++
    }
  return wrong
}
