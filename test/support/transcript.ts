// Runs the `console` blocks of a page of the manual.
import { expect } from 'vitest'
import type { UserMachines } from './user-machines.ts'

type Machine = NonNullable<Parameters<UserMachines['run']>[1]>['on']

interface Step {
  readonly prompt: string
  readonly command: string
  /** some of the lines that it prints */
  readonly shown: string[]
}

interface Legend {
  /** the machine behind each prompt */
  readonly prompts: Readonly<Record<string, Machine>>
  /** What each placeholder matches in output. Later commands get that text in its place. */
  readonly placeholders: Readonly<Record<string, string>>
}

function stepsOf(page: string): Step[] {
  const steps: Step[] = []
  for (const [, block = ''] of page.matchAll(/^```console\n(.*?)\n```/gms))
    for (const line of block.split('\n')) {
      const [, prompt, command = ''] = /^(\w+)\$ (.*)/.exec(line) ?? []
      if (prompt === undefined) steps.at(-1)?.shown.push(line)
      else steps.push({ prompt, command, shown: [] })
    }
  return steps
}

/**
 * Types a page's commands, and compares whole lines of what they print. An ellipsis stands for any text. A command must
 * succeed, unless it ends in a comment such as `# exits with 3`.
 */
export async function followTranscript(
  machines: UserMachines,
  page: string,
  { prompts, placeholders }: Legend
): Promise<{ readonly printed: Record<string, string>; readonly output: string }> {
  const placeholder = new RegExp(`\\b(?:${Object.keys(placeholders).join('|')})\\b`, 'g')
  const patternOf = (line: string): RegExp => {
    const source = line
      .replaceAll(/[\\^$.*+?()[\]{}|]/g, '\\$&')
      .replaceAll('…', '.*')
      .replaceAll(placeholder, name => `(?<${name}>${placeholders[name]})`)
    return new RegExp(`^${source}$`, 'm')
  }
  const printed: Record<string, string> = {}
  const directories = new Map<string, string>()
  let output = ''

  for (const { prompt, command, shown } of stepsOf(page)) {
    const typed = command.replaceAll(placeholder, name => printed[name] ?? name)
    const { code, stdout } = await machines.run(`exec 2>&1\n${typed}`, {
      on: prompts[prompt],
      cwd: directories.get(prompt)
    })
    expect(code, `${command}\n${stdout}`).toBe(Number(/# exits with (\d+)$/.exec(command)?.[1] ?? 0))
    for (const pattern of shown.map(patternOf)) {
      expect(stdout, command).toMatch(pattern)
      Object.assign(printed, pattern.exec(stdout)?.groups)
    }
    output += stdout
    // Each command has a shell of its own.
    const entered = /\bcd (\S+)$/.exec(command)?.[1]
    if (entered !== undefined) directories.set(prompt, entered)
  }

  expect(Object.keys(printed).sort()).toEqual(Object.keys(placeholders).sort())
  return { printed, output }
}
