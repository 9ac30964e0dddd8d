import { lstat, realpath, stat } from 'node:fs/promises'
import { basename, dirname } from 'node:path'
import { createInterface } from 'node:readline/promises'
import { Writable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { NightshiftError } from '../model/errors.ts'
import { placeBehindLink } from '../fs/folder-files.ts'
import { checkHardLinks } from '../fs/hard-links.ts'
import { OF_SHELL } from '../fs/other-users.ts'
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
