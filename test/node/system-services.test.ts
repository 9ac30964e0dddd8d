import { describe, expect, it } from 'vitest'
import { steadyClock } from '../../src/node/system-services.ts'

describe('steadyClock', () => {
  const HOUR = 3_600_000

  /** Fake wall and monotonic clocks. */
  function machine() {
    const times = { real: 1_700_000_000_000, passed: 500 }
    const clock = steadyClock(
      () => times.real,
      () => times.passed
    )
    return {
      clock,
      wait: (ms: number) => {
        times.real += ms
        times.passed += ms
      },
      set: (ms: number) => (times.real += ms)
    }
  }

  it('catches up after a suspend that stops the monotonic clock', () => {
    const { clock, wait, set } = machine()
    wait(HOUR)
    set(8 * HOUR)
    wait(10)
    expect(clock.now()).toBe(1_700_000_000_000 + 9 * HOUR + 10)
  })

  it('stays monotonic when the wall clock is set back', () => {
    const { clock, wait, set } = machine()
    set(-HOUR)
    wait(10)
    expect(clock.now()).toBe(1_700_000_000_010)
  })
})
