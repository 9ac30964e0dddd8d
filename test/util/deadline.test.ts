import { execFile } from 'node:child_process'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import * as undici from 'undici'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { deadline, Watchdog } from '../../src/util/deadline.ts'

describe('a deadline', () => {
  it('survives garbage collection with only a listener attached', async () => {
    const program = fileURLToPath(new URL('deadline-collected.ts', import.meta.url))
    const { stdout } = await promisify(execFile)(process.execPath, ['--expose-gc', program])
    expect(stdout).toBe('aborted')
  })

  it('aborts with a TimeoutError, or with the reason of the signal that aborted before', async () => {
    const late = deadline(5, new AbortController().signal)
    await delay(20)
    expect(late.reason).toMatchObject({ name: 'TimeoutError' })

    const stop = new AbortController()
    const stopped = deadline(60_000, new AbortController().signal, stop.signal)
    expect(stopped.aborted).toBe(false)
    stop.abort(new Error('stopped'))
    expect(stopped.reason).toMatchObject({ message: 'stopped' })
    expect(deadline(60_000, stop.signal).reason).toBe(stopped.reason)
  })

  it('leaves its parent signals usable with fetch', async () => {
    const { signal } = new AbortController()
    deadline(60_000, signal)
    for (const ask of [fetch, undici.fetch]) expect((await ask('data:,hello', { signal })).status).toBe(200)
  })
})

describe('a watchdog', () => {
  it('fires only without progress, and not once it is closed', () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    onTestFinished(() => void vi.useRealTimers())
    const watchdog = new Watchdog(100, () => new Error('silence'))
    for (let i = 0; i < 8; i++) {
      vi.advanceTimersByTime(20)
      watchdog.progress()
    }
    expect(watchdog.signal.aborted).toBe(false)
    vi.advanceTimersByTime(200)
    expect(watchdog.signal.reason).toMatchObject({ message: 'silence' })

    const stop = new AbortController()
    const closed = new Watchdog(10, () => new Error('silence'), stop.signal)
    closed.close()
    stop.abort()
    vi.advanceTimersByTime(30)
    expect(closed.signal.aborted).toBe(false)
  })
})
