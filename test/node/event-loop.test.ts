import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { NightshiftError } from '../../src/model/errors.ts'
import type { Store, Write } from '../../src/model/services.ts'
import { withCorruptionHandler } from '../../src/node/data-dir.ts'
import { EventLoop } from '../../src/node/event-loop.ts'
import { openPlainStore } from '../support/plain-store.ts'
import { createLogger } from '../../src/util/logger.ts'

interface TestEvent {
  readonly key: string
  readonly fails?: 'step' | 'finish'
  readonly code?: 'NS_E_LEDGER' | 'NS_E_FUNDS'
  readonly takesMs?: number
}

class Turn {
  readonly written: Write[] = []
  fails: TestEvent | undefined
  writes(): Write[] {
    return this.written
  }
}

describe('EventLoop', () => {
  let dir: string
  let store: Store
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-loop-'))
    store = await openPlainStore(join(dir, 'state'))
  })
  afterEach(async () => {
    await store.close()
    await rm(dir, { recursive: true, force: true })
  })

  function loopOn(on: Store): {
    readonly loop: EventLoop<TestEvent, Turn>
    readonly spoken: string[]
    readonly fatal: Promise<Error>
  } {
    const spoken: string[] = []
    let fail: (error: Error) => void = () => undefined
    const fatal = new Promise<Error>(resolve => {
      fail = resolve
    })
    const refuse = ({ code = 'NS_E_LEDGER' }: TestEvent): never => {
      throw new NightshiftError(code, 'hold h cannot be posted: it is not pending')
    }
    const loop = new EventLoop<TestEvent, Turn>({
      core: {
        begin: () => new Turn(),
        handle: (turn, event) => {
          for (const end = performance.now() + (event.takesMs ?? 0); performance.now() < end;);
          if (event.fails === 'step') refuse(event)
          if (event.fails === 'finish') turn.fails = event
          if (event.key !== '') turn.written.push({ key: event.key, value: '1' })
        },
        finish: turn => {
          if (turn.fails !== undefined) refuse(turn.fails)
        },
        runEffects: turn => {
          spoken.push(...turn.written.map(({ key }) => key))
        }
      },
      store: on,
      now: () => 0,
      log: createLogger('silent'),
      onFatal: fail
    })
    return { loop, spoken, fatal }
  }

  it('resolves caughtUp once queued events are durable, and rejects it after close', async () => {
    const { loop } = loopOn(store)
    for (let i = 0; i < 5000; i++) loop.post({ key: `k${i}` })
    await loop.caughtUp()
    expect(await store.get('k4999')).toBe('1')
    await loop.close()
    await expect(loop.caughtUp()).rejects.toMatchObject({ code: 'NS_E_ABORTED' })
  })

  it('coalesces ticks during a slow write', async () => {
    vi.useFakeTimers({ toFake: ['performance'] })
    onTestFinished(() => void vi.useRealTimers())
    let goOn: (() => void) | undefined
    const held = async (): Promise<void> => await new Promise(resolve => (goOn = resolve))
    const batch = vi.spyOn(store, 'batch').mockImplementationOnce(held)
    const { loop, spoken } = loopOn(store)
    loop.post({ key: 'first' })
    await vi.waitUntil(() => batch.mock.calls.length > 0)
    for (let second = 0; second < 3600; second++) {
      loop.postPeriodic({ key: 'tick' })
      vi.advanceTimersByTime(1000)
    }
    goOn?.()
    await loop.request({ key: '' })
    expect(spoken.length).toBeLessThan(20)
    loop.postPeriodic({ key: 'next' })
    await vi.waitUntil(() => spoken.includes('next'))
    await loop.close()
  })

  it('yields between slow events without losing any', async () => {
    const { loop, spoken } = loopOn(store)
    const keys = Array.from({ length: 100 }, (_, i) => `event ${i}`)
    const asked = keys.map(async key => {
      await loop.request({ key, takesMs: 1 })
    })
    let others = 0
    const other = setInterval(() => others++, 1)
    await Promise.all(asked)
    clearInterval(other)
    expect(others).toBeGreaterThan(2)
    expect(spoken).toEqual(keys)
    await loop.close()
  })

  it('yields between slow events that write nothing', async () => {
    const { loop } = loopOn(store)
    let others = 0
    const other = setInterval(() => others++, 1)
    for (let i = 0; i < 100; i++) loop.post({ key: '', takesMs: 1 })
    await loop.request({ key: '' })
    clearInterval(other)
    expect(others).toBeGreaterThan(2)
    await loop.close()
  })

  it('applies backpressure when many events are queued', async () => {
    const { loop, spoken } = loopOn(store)
    for (let i = 0; i < 100; i++) loop.post({ key: `event ${i}` })
    await loop.waitForCapacity()
    expect(spoken).toEqual([])
    for (let i = 100; i < 5000; i++) loop.post({ key: `event ${i}` })
    await loop.waitForCapacity()
    expect(spoken.length).toBeGreaterThan(4000)
    for (let i = 0; i < 5000; i++) loop.post({ key: `late ${i}` })
    const waited = loop.waitForCapacity()
    await loop.close()
    await waited
  })

  it('applies backpressure until large events are processed', async () => {
    const { loop, spoken } = loopOn(store)
    for (let i = 0; i < 100; i++) {
      loop.post({ key: `large ${i}` })
      await loop.waitForCapacity(256 * 1024)
    }
    expect(spoken.length).toBeGreaterThan(50)
    await loop.request({ key: 'last' })
    loop.post({ key: 'small' })
    await loop.waitForCapacity(100)
    expect(spoken).not.toContain('small')
    await loop.close()
  })

  it('halts without writes or effects when a posted event hits a ledger error', async () => {
    const { loop, spoken, fatal } = loopOn(store)
    const asked = loop.request({ key: 'of the same turn' })
    loop.post({ key: 'broken', fails: 'step' })
    expect(await fatal).toMatchObject({ code: 'NS_E_LEDGER' })
    await expect(asked, 'the caller that waits is told').rejects.toMatchObject({ code: 'NS_E_LEDGER' })
    await expect(loop.request({ key: 'later' })).rejects.toMatchObject({ code: 'NS_E_LEDGER' })
    expect(spoken).toEqual([])
    expect(await store.get('of the same turn')).toBeUndefined()
    await loop.close()
  })

  it('halts on a ledger error at the end of a turn', async () => {
    const { loop, fatal } = loopOn(store)
    await expect(loop.request({ key: 'a', fails: 'finish' })).rejects.toMatchObject({ code: 'NS_E_LEDGER' })
    expect(await fatal).toMatchObject({ code: 'NS_E_LEDGER' })
    await loop.close()
  })

  it('survives a ledger error in a request, and other errors in posted events', async () => {
    const { loop, spoken } = loopOn(store)
    loop.post({ key: 'unaffordable', fails: 'step', code: 'NS_E_FUNDS' })
    await expect(loop.request({ key: 'negative', fails: 'step' })).rejects.toMatchObject({ code: 'NS_E_LEDGER' })
    await loop.request({ key: 'next' })
    await loop.close()
    expect(spoken).toEqual(['next'])
  })

  it('halts on reading corrupt data', async () => {
    const damaged = new NightshiftError('NS_E_DATA_CORRUPT', 'what is stored under k is not what was written')
    const on = withCorruptionHandler(
      {
        ...store,
        get: async () => {
          throw damaged
        },
        batch: async writes => {
          await store.batch(writes)
        }
      },
      error => {
        loop.fail(error)
      }
    )
    const { loop, spoken, fatal } = loopOn(on)
    await loop.request({ key: 'before' })
    await expect(on.get('k')).rejects.toBe(damaged)
    expect(await fatal).toBe(damaged)
    await expect(loop.request({ key: 'after' })).rejects.toBe(damaged)
    expect(spoken).toEqual(['before'])
    await loop.close()
  })

  it('runs no effects or further writes after a failed write', async () => {
    let writes = 0
    const { loop, spoken, fatal } = loopOn({
      ...store,
      batch: async () => {
        writes++
        throw new NightshiftError('NS_E_DISK', 'EIO')
      }
    })
    await expect(loop.request({ key: 'a' })).rejects.toMatchObject({ code: 'NS_E_DISK' })
    await expect(loop.request({ key: 'b' })).rejects.toMatchObject({ code: 'NS_E_DISK' })
    expect(await fatal).toMatchObject({ code: 'NS_E_DISK' })
    expect(writes).toBe(1)
    expect(spoken).toEqual([])
    await loop.close()
  })
})
