import fs from 'node:fs'
import { PassThrough } from 'node:stream'
import type { WriteStream } from 'node:tty'
import { describe, expect, it, vi } from 'vitest'
import { runCommand } from '../../src/cli/program.ts'
import { LiveText } from '../../src/cli/progress.ts'
import { colours, escapeControls, print, printJson, printRows } from '../../src/cli/output.ts'
import { formatDuration, formatTime, roundedAmount } from '../../src/util/format.ts'
import { shortPeer } from '../../src/model/labels.ts'
import { createLogger } from '../../src/util/logger.ts'

describe('escapeControls', () => {
  it('escapes terminal control sequences', () => {
    expect(escapeControls('\u001b]0;owned\u0007\u001b[2Jred\u0000\u009b31m\r')).toBe(
      '\\x1b]0;owned\\x07\\x1b[2Jred\\x00\\x9b31m\\x0d'
    )
  })

  it('escapes bidirectional overrides', () => {
    expect(escapeControls('\u202eexe.txt')).toBe('\\u202eexe.txt')
  })

  it('preserves text, newlines and tabs', () => {
    expect(escapeControls('a\tb\nGrüße ✓')).toBe('a\tb\nGrüße ✓')
  })
})

describe('terminal output', () => {
  it('escapes control sequences in an unknown option', async () => {
    const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
    await runCommand(['node', 'nightshift', 'job', 'run', '--\u001b]0;owned\u0007'])
    expect(write.mock.calls.join()).toContain('--\\x1b]0;owned\\x07')
    write.mockRestore()
  })

  it('keeps colours only where it uses them, and escapes other sequences', () => {
    const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
    print('\u001b[31mred\u001b[39m \u001b]0;owned\u0007\u001b[8mhidden')
    const red = colours.red('') !== '' ? '\u001b[31mred\u001b[39m' : '\\x1b[31mred\\x1b[39m'
    expect(write.mock.calls).toEqual([[`${red} \\x1b]0;owned\\x07\\x1b[8mhidden\n`]])
    write.mockRestore()
  })

  it('limits each table row to one bounded line', () => {
    const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
    printRows('table', 'nodes', [{ said: 'x'.repeat(16_000) }, { said: '\n\nx' }], { platforms: ({ said }) => said })
    const lines = write.mock.calls.join().trimEnd().split('\n')
    write.mockRestore()
    expect(lines).toHaveLength(3)
    expect(lines[1]?.length).toBeLessThanOrEqual(2000)
  })

  it('escapes control characters in JSON losslessly', () => {
    const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
    printJson({ name: '\u009b2Jé' })
    const [line] = write.mock.calls[0] ?? []
    write.mockRestore()
    expect(line).toBe('{"name":"\\u009b2Jé"}\n')
    expect(JSON.parse(String(line))).toEqual({ name: '\u009b2Jé' })
  })

  it('escapes control characters in node logs', () => {
    const write = vi.spyOn(fs, 'writeSync').mockImplementation((_, text) => String(text).length)
    createLogger('info').info({ name: '\u009b2J' }, 'a peer came')
    const lines = write.mock.calls.map(([, text]) => text)
    write.mockRestore()
    expect(lines).toEqual([expect.stringContaining('"name":"\\u009b2J"')])
  })

  it('escapes control sequences in live text', async () => {
    const terminal = Object.assign(new PassThrough(), { isTTY: true, columns: 80, rows: 24 })
    LiveText.on(terminal as unknown as WriteStream)?.show('away: \u001b]0;owned\u0007')
    let shown = ''
    terminal.on('data', bytes => (shown += String(bytes)))
    await expect.poll(() => shown).toContain('away: \\x1b]0;owned\\x07')
  })
})

describe('shortPeer', () => {
  it('shortens a peer id to its suffix and keeps "coordinator"', () => {
    expect(shortPeer('12D3KooWDpowgWvU77nqqHwj8Fi9EBv2HeEbnZmfQnwMjxKNCQ1c')).toBe('jxKNCQ1c')
    expect(shortPeer('coordinator')).toBe('coordinator')
  })
})

it.each([
  ['0', '0'],
  ['0.002777778', '0.0028'],
  ['0.000000278', '0.00000028'],
  ['12.345678', '12.35'],
  ['1000', '1000']
])('rounds %s ByteChips to %s', (amount, text) => {
  expect(roundedAmount(amount)).toBe(text)
})

it('formats times and durations', () => {
  const now = new Date(2026, 11, 17, 9, 30).getTime()
  const at = (day: number, hour: number): string => formatTime(new Date(2026, 11, day, hour).getTime(), now)
  expect([at(17, 21), at(21, 21), at(2, 8)]).toEqual(['21:00', 'Mon 21:00', '2 Dec 2026'])
  expect([90, 5400, 110 * 3600].map(seconds => formatDuration(seconds * 1000))).toEqual([
    '1 min 30 s',
    '1 h 30 min',
    '4 days'
  ])
})
