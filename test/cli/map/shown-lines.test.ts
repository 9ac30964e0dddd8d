import { expect, it } from 'vitest'
import { ShownLines } from '../../../src/cli/map/result-log.ts'

function remaining(shown: ShownLines, parts: readonly string[]): string {
  const remove = shown.remover()
  return Buffer.concat(parts.map(part => remove(Buffer.from(part)))).toString()
}

it('shows whole lines only, and later what was not shown, however the text is cut', () => {
  const shown = new ShownLines()
  expect(['on', 'e\ntwo\nth', 'ree'].map(part => shown.add(part))).toEqual(['', 'one\ntwo\n', ''])
  expect(remaining(shown, ['one\nt', 'wo\n', 'three\n', 'four'])).toBe('three\nfour')
})

it('shows a line of another attempt whole when it differs', () => {
  const shown = new ShownLines()
  shown.add('start\n12:01 ready\n')
  expect(remaining(shown, ['start\n12:02 ready\nend\n'])).toBe('12:02 ready\nend\n')
})

it('keeps no more of a log than a worker may send, and shows the rest at the end', () => {
  const shown = new ShownLines()
  const lines = Array<string>(1000).fill(`${'x'.repeat(1023)}\n`)
  const live = lines.map(line => shown.add(line)).join('')
  expect(live.length).toBe(128 * 1024)
  expect(live + remaining(shown, lines)).toBe(lines.join(''))
})
