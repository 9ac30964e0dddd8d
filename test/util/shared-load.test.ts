import { expect, test } from 'vitest'
import { SharedLoad } from '../../src/util/shared-load.ts'
import { isKept } from '../support/memory.ts'

test('abandons a load whose first waiter is already aborted', async () => {
  const load = new SharedLoad(
    async until =>
      await new Promise((_, reject) => until.addEventListener('abort', () => reject(until.reason as Error)))
  )
  await expect(load.wait(AbortSignal.abort(new Error('cancelled')))).rejects.toThrow('cancelled')
  await load.ended
  expect(load.abandoned).toBe(true)
})

test('does not retain aborted waiters during a load', async () => {
  let finish: (value: string) => void = () => undefined
  const load = new SharedLoad(async () => await new Promise<string>(resolve => (finish = resolve)))
  const staying = load.wait(new AbortController().signal)
  const comeAndGo = async (): Promise<WeakRef<Error>> => {
    const [leaving, why] = [new AbortController(), new Error('recalled')]
    const waiting = load.wait(leaving.signal)
    leaving.abort(why)
    await waiting.catch(() => undefined)
    return new WeakRef(why)
  }
  expect(await isKept(await comeAndGo())).toBe(false)
  finish('here')
  expect(await staying).toBe('here')
})
