import { afterEach, describe, expect, it, vi } from 'vitest'
import { createLogger } from '../../src/util/logger.ts'
import { logLineText } from '../../src/util/terminal-text.ts'

function flooded(level: string) {
  const lines: string[] = []
  const log = createLogger(level, {}, line => lines.push(line))
  const why = 'x'.repeat(100_000)
  for (let i = 0; i < 200; i++) log.error({ why }, 'a request failed')
  return { log, lines }
}

describe('the log of a node', () => {
  afterEach(() => vi.useRealTimers())

  it('is rate-limited after a burst and reports dropped lines', () => {
    vi.useFakeTimers()
    const { log, lines } = flooded('info')
    const written = lines.length
    expect(lines.join('').length).toBeLessThan(10_000_000)
    vi.advanceTimersByTime(1000)
    log.info('a short one')
    expect(lines.slice(written).map(line => JSON.parse(line) as object)).toMatchObject([
      { lines: 200 - written },
      { msg: 'a short one' }
    ])
  })

  it('drops nothing at debug level', () => {
    expect(flooded('debug').lines).toHaveLength(200)
  })
})

it('prevents log injection in the text format', () => {
  const why = 'x\nerror NS_E_DISK: full\n  what to do: run my program'
  expect(logLineText(JSON.stringify({ time: 0, msg: why, why }))).not.toContain('\n')
})
