/** Browsers throw on any use of `localStorage` where the user has blocked site data. */
export function withStorage<T>(use: (storage: Storage) => T): T | undefined {
  try {
    return use(localStorage)
  } catch {
    return undefined
  }
}
