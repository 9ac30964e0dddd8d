/** Maps items with bounded concurrency, preserving order. The first failure aborts the rest. */
export async function inParallel<T, R>(
  items: readonly T[],
  concurrency: number,
  signal: AbortSignal,
  work: (item: T, signal: AbortSignal) => Promise<R>
): Promise<R[]> {
  const failed = new AbortController()
  const stop = AbortSignal.any([signal, failed.signal])
  const results: R[] = []
  // a shared iterator: one promise per queued item would take ten times the list's memory
  const left = items.entries()
  const runs = Array.from({ length: concurrency }, async () => {
    for (const [i, item] of left) {
      stop.throwIfAborted()
      results[i] = await work(item, stop)
    }
  })
  try {
    await Promise.all(runs)
    return results
  } catch (error) {
    failed.abort(error)
    await Promise.allSettled(runs)
    throw error
  }
}
