import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { replaceFile } from '../../fs/replace-file.ts'
import { say } from '../output.ts'
import type { NodeCommand } from './node-command.ts'

/** In the worker's data directory; contains `yes` or `no`. */
const ANSWER_FILE = 'containers-of-others'
/** An unattended terminal, as under tmux or `docker run -t`, must not keep the worker from starting. */
const ANSWER_TIMEOUT_MS = 60_000

interface ContainerConsent {
  readonly isGiven: boolean
  /** Saves a new decision. To be called once the worker owns its data directory. */
  readonly remember?: () => Promise<void>
}

/** Whether the worker runs containers of other people: by its option, else the saved answer, else by asking. */
export async function containerConsent(
  command: NodeCommand & { readonly ownCluster?: unknown },
  dataDir: string
): Promise<ContainerConsent> {
  const file = join(dataDir, ANSWER_FILE)
  const decided = (isGiven: boolean): ContainerConsent => ({
    isGiven,
    remember: async () => await replaceFile(file, isGiven ? 'yes\n' : 'no\n')
  })
  if (command.containersOfOthers === true) return { isGiven: true }
  if (command.containersOfOthers === false) return decided(false)
  if (existsSync(file)) return { isGiven: readFileSync(file, 'utf8').trim() === 'yes' }
  const isRelevant = command.containers && command.ownCluster === undefined
  const answer = isRelevant && command.output !== 'json' && isInteractive() ? await ask() : undefined
  return answer === undefined ? { isGiven: false } : decided(answer)
}

/** False for a background job too: reading the terminal would stop it with SIGTTIN. */
function isInteractive(): boolean {
  if (!process.stdin.isTTY || !process.stderr.isTTY) return false
  try {
    const [own, foreground] = processGroups()
    return own === foreground
  } catch {
    return false
  }
}

/** The group of this process, and the foreground group of its terminal. */
function processGroups(): readonly (string | undefined)[] {
  if (process.platform !== 'linux') {
    const args = ['-o', 'pgid=', '-o', 'tpgid=', '-p', String(process.pid)]
    return execFileSync('ps', args, { encoding: 'utf8' }).trim().split(/\s+/)
  }
  const stat = readFileSync('/proc/self/stat', 'utf8')
  const [, , pgrp, , , tpgid] = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return [pgrp, tpgid]
}

/** Undefined at the timeout or the end of input. */
async function ask(): Promise<boolean | undefined> {
  say(
    'Container apps of other people share the kernel of this machine: a hostile one can freeze it until you reset it.'
  )
  say('Python and WebAssembly apps run either way. Your answer is remembered;')
  say('--containers-of-others and --no-containers-of-others override it.')
  process.stderr.write('Run containers of other people? [y/N] ')
  const lines = createInterface({ input: process.stdin, terminal: false })
  const timer = setTimeout(() => lines.close(), ANSWER_TIMEOUT_MS)
  try {
    for await (const line of lines) return /^y(es)?$/i.test(line.trim())
    say('no answer: not this time')
    return undefined
  } finally {
    clearTimeout(timer)
    lines.close()
  }
}
