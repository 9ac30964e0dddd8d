type AnyHeaders = { readonly get?: (name: string) => string | null | undefined } & Readonly<Record<string, unknown>>

/**
 * The wait that a response asks for in `Retry-After`, milliseconds; 0 if it asks for none.
 * @param headers with a method `get`, or a record with names in lower case
 */
export function retryAfterMs(headers: object | undefined): number {
  const header = (name: string): string => {
    const all = (headers ?? {}) as AnyHeaders
    const value = typeof all.get === 'function' ? all.get(name) : all[name]
    return typeof value === 'string' ? value.trim() : ''
  }
  const value = header('retry-after')
  if (/^\d+(\.\d+)?$/.test(value)) return Math.ceil(Number(value) * 1000)
  // a date is by the server's clock
  return Math.max(0, Date.parse(value) - (Date.parse(header('date')) || Date.now())) || 0
}
