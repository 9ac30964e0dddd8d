import { createInterface } from 'node:readline'

/** Asks for one line at the terminal. Undefined without a terminal, and after Ctrl-C or Ctrl-D. */
export async function promptLine(question: string): Promise<string | undefined> {
  if (!process.stdin.isTTY) return undefined
  const dialog = createInterface({ input: process.stdin, output: process.stderr })
  try {
    return await new Promise(resolve => {
      dialog.once('close', () => resolve(undefined))
      dialog.question(`${question} `, answer => resolve(answer.trim()))
    })
  } finally {
    dialog.close()
  }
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
