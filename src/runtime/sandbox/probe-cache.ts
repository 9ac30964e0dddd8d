/** Only a hung probe may time out: a failure is cached, and a busy machine is not a broken one. */
export const PROBE_TIMEOUT_MS = 60_000

/** Caches a probe of a system program until PATH changes, as it can in a program that embeds a node. */
export function cachedProbe<T>(probe: () => Promise<T>): () => Promise<T> {
  let cached: { readonly path: string | undefined; readonly result: Promise<T> } | undefined
  return () => {
    const path = process.env['PATH']
    if (cached === undefined || cached.path !== path) cached = { path, result: probe() }
    return cached.result
  }
}
