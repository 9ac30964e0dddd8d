type AnyHeaders = { readonly get?: (name: string) => string | null | undefined } & Readonly<Record<string, unknown>>

/**
 * The `Retry-After` delay in milliseconds, or 0.
 * @param headers an object with `get`, or a record with lowercase keys
 */
export function retryAfterMs(headers: object | undefined): number {
  const header = (name: string): string => {
    const all = (headers ?? {}) as AnyHeaders
    const value = typeof all.get === 'function' ? all.get(name) : all[name]
    return typeof value === 'string' ? value.trim() : ''
  }
  const value = header('retry-after')
  if (/^\d+(\.\d+)?$/.test(value)) return Math.ceil(Number(value) * 1000)
  // A date is relative to the server's clock.
  return Math.max(0, Date.parse(value) - (Date.parse(header('date')) || Date.now())) || 0
}
