import { Readable } from 'node:stream'
import { expect, it, onTestFinished, vi } from 'vitest'
import { saveOrPrint } from '../../src/cli/output.ts'
import { captureStream } from '../support/heard.ts'

it('escapes control characters when exporting to a terminal', async () => {
  const { isTTY } = process.stdout
  onTestFinished(() => {
    process.stdout.isTTY = isTTY
    vi.restoreAllMocks()
  })
  process.stdout.isTTY = true
  let shown = ''
  captureStream('stdout', text => (shown += text))
  await saveOrPrint('-', async () => Readable.from([Buffer.from('\u001b]52;c;eA==\u0007\n')]))
  expect(shown).toBe('\\x1b]52;c;eA==\\x07\n')
})
