import { readdir } from 'node:fs/promises'
import { afterEach, expect, it } from 'vitest'
import type { MapOptions } from '../../../src/cli/map/options.ts'
import { Printer } from '../../../src/cli/map/printing.ts'
import { folder } from '../../support/folder.ts'
import { captureStdout } from './support.ts'

const wasTerminal = process.stdout.isTTY
afterEach(() => {
  process.stdout.isTTY = wasTerminal
})

const printerWith = (options: Partial<MapOptions>): Printer => new Printer({ output: 'table', ...options }, () => {})

function outcome({ stdout = '', stderr = '', value = 'a', isUntrusted = false, exitCode = 0 }) {
  const byteByByte = (text: string) => ({
    size: Buffer.byteLength(text),
    read: () => [...Buffer.from(text)].map(byte => Buffer.of(byte))
  })
  const command = { seq: 1, words: [], files: [], args: { seq: 1, values: [{ text: value }] } }
  return {
    command,
    exitCode,
    isUntrusted,
    tries: 1,
    startedAt: 0,
    runMs: 0,
    stdout: byteByByte(stdout),
    stderr: byteByByte(stderr)
  }
}

it('escapes untrusted output and tags on a terminal', async () => {
  const printed = captureStdout()
  process.stdout.isTTY = true
  await printerWith({}).print(outcome({ stdout: 'ä\u001b]52;c\u0007\u009b2J\n', isUntrusted: true }))
  await printerWith({ tag: true }).print(outcome({ stdout: '\u001b[1mdone\n', value: 'ä\u001b[2J' }))
  expect(printed()).toBe('ä\\x1b]52;c\\x07\\x9b2J\nä\\x1b[2J\t\u001b[1mdone\n')
})

it.each([
  ['the same attempt', 'one\ntwo\nthree', 'three'],
  ['another attempt', 'one\ntoo\nthree\n', 'too\nthree\n'],
  ['a shorter attempt', 'one\nt', 't']
])('prints whole lines live, then the rest of %s', async (_, stdout, rest) => {
  const printed = captureStdout()
  const printer = printerWith({ lineBuffer: true })
  const ended = outcome({ stdout })
  for (const text of ['on', 'e\ntwo\nthr']) printer.showLive({ ...ended, epoch: 1, stream: 'stdout', text })
  expect(printed()).toBe('one\ntwo\n')
  await printer.print(ended)
  printer.showLive({ ...ended, epoch: 1, stream: 'stdout', text: 'late\n' })
  expect(printed()).toBe(`one\ntwo\n${rest}`)
})

it.each([
  'Traceback (most recent call last):\n  File "a.py", line 1\nCAUSE\n',
  'CAUSE\n\tat H.main(H.java:1)\n',
  "CAUSE\n    at main (a.js:1:1) {\n  code: 'X'\n}\n\nNode.js v22.0.0\n"
])('finds the cause in %j', async stderr => {
  const printer = printerWith({ output: 'json' })
  await printer.print(outcome({ stderr, exitCode: 1 }))
  expect(printer.causes.get(1)).toBe('CAUSE')
})

it('saves results for values that are not valid file names', async () => {
  const results = await folder()
  const values = ['..', '', 'a/b', `${'ü'.repeat(300)}1`, `${'ü'.repeat(300)}2`]
  for (const value of values) await printerWith({ results }).print(outcome({ value }))
  expect(await readdir(`${results}/1`)).toHaveLength(values.length)
})
