import { afterEach, expect, it, vi } from 'vitest'
import { Printer } from '../../../src/cli/map/printing.ts'
import { readEndings } from '../../../src/cli/map/result-log.ts'
import { folder } from '../../support/folder.ts'
import { hear } from '../../support/heard.ts'

const wasTerminal = process.stdout.isTTY
afterEach(() => {
  process.stdout.isTTY = wasTerminal
  vi.restoreAllMocks()
})

/** What a terminal gets when a command prints this. */
async function shown(printed: string, byOthers: boolean, endings = '1 0 1 0 0', tag?: string): Promise<string> {
  let heard = ''
  hear('stdout', text => {
    heard += text
  })
  process.stdout.isTTY = true
  const printer = new Printer([1], {
    tag: tag !== undefined,
    isQuiet: false,
    isLive: false,
    beforeWrite: () => undefined
  })
  const args = { seq: 1, values: [{ text: tag ?? '' }] }
  const command = { seq: 1, words: [], files: [] }
  printer.add(1, {
    commands: readEndings(endings).map(ending => ({ ...ending, command, args })),
    token: 'token',
    byOthers,
    stdout: async () => parts(`${printed}\ntoken\n`),
    stderr: async () => parts('\ntoken\n'),
    onPrinted: () => undefined
  })
  await printer.done()
  return heard
}

async function* parts(text: string): AsyncGenerator<Uint8Array> {
  for (const byte of Buffer.from(text)) yield Buffer.of(byte)
}

it('what machines of others print cannot give orders to the terminal', async () => {
  const orders = 'ä\u001b]52;c;ZXZpbA==\u0007\u009b2J\n'
  expect(await shown(orders, true)).toBe('ä\\x1b]52;c;ZXZpbA==\\x07\\x9b2J\n')
})

it('nor can the name of an input', async () => {
  expect(await shown('done\n', false, undefined, 'ä\u001b[2J')).toBe('ä\\x1b[2J\tdone\n')
})

it('a worker that claims endless tries does not hold up the others', async () => {
  expect(await shown('done\n', true, '1 0 1e15 0 0')).toBe('')
})

it('leaves no answer unread where the folder for it cannot be made', async () => {
  const options = { tag: false, isQuiet: true, isLive: false, results: await folder(), beforeWrite: () => undefined }
  const printer = new Printer([1], options)
  const args = { seq: 1, values: [{ text: 'x'.repeat(300) }] }
  const commands = [{ seq: 1, exitCode: 0, tries: 1, runMs: 0, args, command: { seq: 1, words: [], files: [] } }]
  const ask = vi.fn(async () => parts(''))
  printer.add(1, { commands, token: 'token', byOthers: false, stdout: ask, stderr: ask, onPrinted: () => undefined })
  await expect(printer.done()).rejects.toThrow('too long')
  expect(ask).not.toHaveBeenCalled()
})
