import { fork, type Serializable } from 'node:child_process'
import { once } from 'node:events'
import { availableParallelism } from 'node:os'
import { fileURLToPath } from 'node:url'

/**
 * Distributes items over a pool of child processes, by default one per core, and reports results in completion order.
 * Starts no more items once `onResult` returns false.
 * @param program a script that calls `serve`
 * @throws Error naming the current item if a process dies
 */
export async function runInProcessPool<T extends Serializable, R>(
  program: URL,
  items: Iterable<T>,
  onResult: (result: R, item: T) => boolean,
  processes = availableParallelism()
): Promise<void> {
  const left = items[Symbol.iterator]()
  let shouldContinue = true
  const take = (): T | undefined => {
    const next = shouldContinue ? left.next() : { done: true, value: undefined }
    return next.done === true ? undefined : next.value
  }
  await Promise.all(
    Array.from({ length: processes }, async () => {
      let item = take()
      if (item === undefined) return
      const child = fork(fileURLToPath(program), { execArgv: [], serialization: 'advanced' })
      const ended = once(child, 'exit')
      const died = ended.then(([code, signal]) => {
        throw new Error(`the process with ${JSON.stringify(item)} ended with ${String(signal ?? code)}`)
      })
      try {
        for (; item !== undefined; item = take()) {
          const answer = once(child, 'message') as Promise<[R]>
          child.send(item)
          const [result] = await Promise.race([answer, died])
          if (!onResult(result, item)) shouldContinue = false
        }
      } finally {
        if (child.connected) child.disconnect()
        await ended
      }
    })
  )
}

/** Child side: processes items from the parent until it disconnects. */
export function serve<T, R>(work: (item: T) => R | Promise<R>): void {
  process.on('message', (item: T) => {
    void Promise.resolve(work(item)).then(result => process.send?.(result))
  })
  process.once('disconnect', () => {
    process.exit()
  })
}
