import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

/** The machine behind each prompt. */
const MACHINES = { laptop: 'laptop', desktop: 'desktop', volunteer: 'host1' } as const
type Prompt = keyof typeof MACHINES

/** What each placeholder matches in output. Later commands get that text in its place. */
const PLACEHOLDERS = { CODE: '\\S+', INVITATION: 'nsinvite_\\w+', JOB: '\\S+', PID: '\\d+' }
const PLACEHOLDER = new RegExp(`\\b(?:${Object.keys(PLACEHOLDERS).join('|')})\\b`, 'g')

interface Step {
  readonly prompt: Prompt
  readonly command: string
  /** some of the lines that it prints */
  readonly shown: string[]
}

function stepsOf(page: string): Step[] {
  const steps: Step[] = []
  for (const [, block = ''] of page.matchAll(/^```console\n(.*?)\n```/gms))
    for (const line of block.split('\n')) {
      const [, prompt, command = ''] = /^(\w+)\$ (.*)/.exec(line) ?? []
      if (prompt === undefined) steps.at(-1)?.shown.push(line)
      else steps.push({ prompt: prompt as Prompt, command, shown: [] })
    }
  return steps
}

/** Matches a whole line of output. An ellipsis stands for any text. */
function patternOf(line: string): RegExp {
  const source = line
    .replaceAll(/[\\^$.*+?()[\]{}|]/g, '\\$&')
    .replaceAll('…', '.*')
    .replaceAll(PLACEHOLDER, name => `(?<${name}>${PLACEHOLDERS[name as keyof typeof PLACEHOLDERS]})`)
  return new RegExp(`^${source}$`, 'm')
}

/** Types the tutorial's commands on three machines, and compares what they print. Needs network namespaces. */
export async function followTutorial(installation: string): Promise<void> {
  const machines = await UserMachines.make({ installation })
  onTestFinished(async () => await machines.close())
  await machines.addMachine(MACHINES.volunteer, { behindNat: true })
  const printed: Record<string, string> = {}
  const outputs: string[] = []
  const directories = new Map<Prompt, string>()

  for (const { prompt, command, shown } of stepsOf(await readFile(join(installation, 'docs/tutorial.md'), 'utf8'))) {
    const typed = command.replaceAll(PLACEHOLDER, name => printed[name] ?? name)
    const { code, stdout } = await machines.run(`exec 2>&1\n${typed}`, {
      on: MACHINES[prompt],
      cwd: directories.get(prompt)
    })
    expect(code, `${command}\n${stdout}`).toBe(0)
    for (const pattern of shown.map(patternOf)) {
      expect(stdout, command).toMatch(pattern)
      Object.assign(printed, pattern.exec(stdout)?.groups)
    }
    outputs.push(stdout)
    // Each command has a shell of its own.
    const entered = /\bcd (\S+)$/.exec(command)?.[1]
    if (entered !== undefined) directories.set(prompt, entered)
  }

  expect(Object.keys(printed).sort()).toEqual(Object.keys(PLACEHOLDERS))
  const earned = /^you have ([\d.]+) BYC/m.exec(outputs.join(''))?.[1]
  expect(Number(earned)).toBeGreaterThan(0)
}
