import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { quoted } from '../../src/model/shell-word.ts'

const WORDS = [
  '',
  'a b',
  "it's",
  '$(touch x)',
  'a\\',
  "\\'",
  '\\\\',
  'a\nb\t',
  '\x1b[2J',
  '\\\x03\r',
  '\u009b1',
  '~',
  '*'
]

it.each(['sh', 'bash'])('gives %s the same words, and a terminal no keystroke', shell => {
  const line = `printf '%s\\0' ${WORDS.map(quoted).join(' ')}`
  expect(line).not.toMatch(/(?![\t\n])\p{Cc}/u)
  expect(execFileSync(shell, ['-c', line], { encoding: 'utf8' }).split('\0')).toEqual([...WORDS, ''])
})
