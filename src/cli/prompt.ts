import { openSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { createInterface as createDialog } from 'node:readline/promises'
import { ReadStream } from 'node:tty'
import { NightshiftError } from '../model/errors.ts'
import { printable, say } from './output.ts'
import { orUndefined } from '../util/fallible.ts'

/** Asks for one line at the terminal. Undefined without a terminal, and after Ctrl-C or Ctrl-D. */
export async function promptLine(question: string): Promise<string | undefined> {
  if (!process.stdin.isTTY) return undefined
  using dialog = createInterface({ input: process.stdin, output: process.stderr })
  return await new Promise(resolve => {
    dialog.once('close', () => resolve(undefined))
    dialog.question(`${question} `, answer => resolve(answer.trim()))
  })
}

/** Asks until the answer is a prefix of exactly one choice. */
export async function promptChoice<T extends string>(question: string, choices: readonly T[]): Promise<T | undefined> {
  for (;;) {
    const answer = await promptLine(`${question} [${choices.join('/')}]`)
    if (answer === undefined) return undefined
    const matches = choices.filter(choice => choice.startsWith(answer.toLowerCase()))
    if (matches.length === 1) return matches[0]
  }
}

/** True with `--yes`, or if the user confirms. */
export async function confirmed({ yes }: { readonly yes?: boolean }, question: string): Promise<boolean> {
  if (yes === true) return true
  if (!process.stdin.isTTY)
    throw new NightshiftError('NS_E_USAGE', 'this needs a confirmation, and there is no terminal to ask at', {
      remedy: 'add --yes to skip the confirmation'
    })
  if (await answersYes(question)) return true
  say('nothing was changed')
  return false
}

/** Requires a terminal. */
async function answersYes(question: string, input: ReadStream = process.stdin): Promise<boolean> {
  const dialog = createDialog({ input, output: process.stderr })
  try {
    return /^y(es)?$/i.test((await dialog.question(`${printable(question)} [y/N] `)).trim())
  } finally {
    dialog.close()
    if (input !== process.stdin) input.destroy()
  }
}

/** The terminal input, even when stdin carries data (`--input -`). Undefined without a terminal. */
function keyboard(): ReadStream | undefined {
  if (process.stdin.isTTY) return process.stdin
  return process.stderr.isTTY ? orUndefined(() => new ReadStream(openSync('/dev/tty', 'r'))) : undefined
}

/** Undefined without a terminal. */
export async function promptYesNo(question: string): Promise<boolean | undefined> {
  const input = keyboard()
  return input === undefined ? undefined : await answersYes(question, input)
}
