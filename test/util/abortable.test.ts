import { getEventListeners } from 'node:events'
import { expect, it } from 'vitest'
import { abortable, raceTimeout } from '../../src/util/deadline.ts'

const pending = new Promise<never>(() => undefined)

it('abortable rejects whether the signal aborts before or during the wait', async () => {
  const controller = new AbortController()
  const reason = new Error('stopped')
  const waiting = abortable(pending, controller.signal)
  controller.abort(reason)
  await expect(waiting).rejects.toBe(reason)
  await expect(abortable(pending, controller.signal)).rejects.toBe(reason)
  await expect(abortable(Promise.reject(new Error('abandoned')), controller.signal)).rejects.toBe(reason)
})

it('abortable returns the result and removes its listener', async () => {
  const { signal } = new AbortController()
  expect(await abortable(Promise.resolve(1), signal)).toBe(1)
  expect(getEventListeners(signal, 'abort')).toEqual([])
})

it('raceTimeout falls back only while the promise is pending', async () => {
  expect(await raceTimeout(pending, 1, 'late')).toBe('late')
  expect(await raceTimeout(Promise.resolve('done'), 1, 'late')).toBe('done')
})
