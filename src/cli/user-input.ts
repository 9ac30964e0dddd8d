import { createInterface } from 'node:readline/promises'
import { Writable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { NightshiftError } from '../model/errors.ts'
import { readUserTextFile } from '../fs/read-text.ts'

/** Reads a secret from a file, a no-echo prompt or stdin, never from an argument. */
export async function readSecret(question: string, file?: string): Promise<string> {
  const secret = (file === undefined ? await fromInput(question) : await readUserTextFile(file)).replace(/\r?\n$/, '')
  if (secret !== '') return secret
  throw new NightshiftError('NS_E_USAGE', `${file ?? 'standard input'} is empty`, {
    remedy: 'type the secret at the terminal, or send it: nightshift … < FILE'
  })
}

async function fromInput(question: string): Promise<string> {
  if (!process.stdin.isTTY) return await text(process.stdin)
  process.stderr.write(`${question} (it is not shown): `)
  const silent = new Writable({ write: (_part, _encoding, done) => done() })
  const dialog = createInterface({ input: process.stdin, output: silent, terminal: true })
  dialog.once('SIGINT', () => process.exit(130))
  try {
    return await dialog.question('')
  } finally {
    dialog.close()
    process.stderr.write('\n')
  }
}
