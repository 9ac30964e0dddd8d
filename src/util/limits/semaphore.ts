import { Limiter } from './limiter.ts'

/** Runs `work` when a permit is free, in FIFO order and never synchronously. */
export type Semaphore = <T>(work: () => T | Promise<T>) => Promise<T>

/** The wait policy for a resource without scopes. With one permit it is a mutex. */
export function createSemaphore(permits: number): Semaphore {
  const limiter = new Limiter(permits)
  return async work => {
    const release = await limiter.acquire({ scope: undefined })
    try {
      return await work()
    } finally {
      release()
    }
  }
}

/** Like `Promise.all` over `items`, holding a permit for each. */
export async function mapLimited<T, R>(
  semaphore: Semaphore,
  items: Iterable<T>,
  work: (item: T, index: number) => Promise<R>
): Promise<R[]> {
  return await Promise.all(Array.from(items, (item, index) => semaphore(() => work(item, index))))
}
