/** Makes a value when it is first asked for: most turns need none that looks at all workers. */
export function once<T extends object>(make: () => T): () => T {
  let made: T | undefined
  return () => (made ??= make())
}
