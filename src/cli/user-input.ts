import { lstat, stat } from 'node:fs/promises'
import { createInterface } from 'node:readline/promises'
import { Writable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { NightshiftError } from '../model/errors.ts'
import { say } from './output.ts'
import { givenText } from '../fs/read-text.ts'

/**
 * Whether the name of a block means a folder. A bare one may mean a pushed or built-in block too, and in /tmp any user
 * can make a folder of that name: their block would get the input.
 */
export async function namesFolder(name: string): Promise<boolean> {
  const entry = await lstat(name).catch(() => undefined)
  if (entry === undefined || (await stat(name).catch(() => undefined))?.isDirectory() !== true) return false
  if (/^\.|[/\\]/.test(name) || [0, process.getuid?.(), (await stat('.')).uid].includes(entry.uid)) return true
  say(`the folder ${name} here belongs to another user and is not used; if you mean it, write ./${name}`)
  return false
}

/** Reads a secret from a file, at the terminal without showing it, or from standard input: never from an argument. */
export async function readSecret(question: string, file?: string): Promise<string> {
  const secret = (file === undefined ? await fromInput(question) : await givenText(file)).replace(/\r?\n$/, '')
  if (secret !== '') return secret
  throw new NightshiftError('NS_E_USAGE', `${file ?? 'standard input'} has nothing in it`, {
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
