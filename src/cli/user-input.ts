import { lstat, realpath, stat } from 'node:fs/promises'
import { basename, dirname } from 'node:path'
import { createInterface } from 'node:readline/promises'
import { Writable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { placeBehindLink } from '../fs/folder-files.ts'
import { checkHardLinks } from '../fs/hard-links.ts'
import { fileBytes, fileText, OF_SHELL } from '../fs/other-users.ts'
import { linesIn } from '../fs/text-lines.ts'
import { say } from './output.ts'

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

/** The text of a file that the user named. It may go to others: no link of theirs leads to one of this user. */
export async function givenText(file: string): Promise<string> {
  return await fileText(file).catch((error: unknown) => {
    throw error instanceof NightshiftError ? error : unreadable(file, error)
  })
}

/**
 * The lines of a file from elsewhere without their ends, and what follows the last end unless it is empty.
 * @throws `fault` for a line of more characters than `most`, and for bytes that are not UTF-8
 */
export async function* givenLines(
  file: string,
  most: number,
  fault: 'NS_E_LEDGER' | 'NS_E_RECEIPT'
): AsyncGenerator<string> {
  const check = (line: string): void => {
    if (line.length > most) throw new NightshiftError(fault, `it has a line of more than ${most} characters`)
  }
  try {
    yield* linesIn(decoded(fileBytes(file)), check)
  } catch (error) {
    if (error instanceof NightshiftError) throw error
    if (error instanceof TypeError) throw new NightshiftError(fault, 'it contains bytes that are not text')
    throw unreadable(file, error)
  }
}

async function* decoded(data: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  // fatal, because a replacement character would hide bytes that are not UTF-8
  const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
  for await (const bytes of data) yield decoder.decode(bytes, { stream: true })
  yield decoder.decode()
}

export function unreadable(file: string, error: unknown): NightshiftError {
  return new NightshiftError('NS_E_INPUT_UNREADABLE', `cannot read ${file}: ${errorMessage(error)}`)
}

/** Reads a secret from a file, at the terminal without showing it, or from standard input: never from an argument. */
export async function readSecret(question: string, file?: string): Promise<string> {
  const secret = (file === undefined ? await fromInput(question) : await secretText(file)).replace(/\r?\n$/, '')
  if (secret !== '') return secret
  throw new NightshiftError('NS_E_USAGE', `${file ?? 'standard input'} has nothing in it`, {
    remedy: 'type the secret at the terminal, or send it: nightshift … < FILE'
  })
}

/** Nobody unpacks an archive there, and systems hand out their secrets by links. */
const OF_SYSTEM = /^\/(etc|(var\/)?run)\/(?!media\/|.*\.\.\/)/

/**
 * The file may have come in an archive of those who get its text.
 * @throws NS_E_PATH_UNSAFE where a link leads away, or to something hidden
 */
async function secretText(file: string): Promise<string> {
  const secret = await givenText(file)
  if (OF_SHELL.test(file) || OF_SYSTEM.test(file)) return secret
  await checkHardLinks([file])
  const folder = dirname(await realpath(file))
  // Kubernetes keeps the files of a volume in such a folder, with links beside it
  const isOfVolume = basename(folder).startsWith('..') && dirname(folder) === (await realpath(dirname(file)))
  const place = await placeBehindLink(isOfVolume ? dirname(file) : file)
  if (place === undefined) return secret
  throw new NightshiftError(
    'NS_E_PATH_UNSAFE',
    `${file} leads to ${place} by a link, and what is there would be sent`,
    { remedy: 'if you made that link, name that place itself, or send the file: nightshift … < FILE' }
  )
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
