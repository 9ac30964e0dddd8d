import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { replaceFile } from '../../fs/replace-file.ts'
import type { ContainerCheck } from '../../runtime/containers/container-check.ts'
import { SAMPLED_LIMITS } from '../../runtime/containers/exposure.ts'
import { say } from '../output.ts'
import { containerOptions, type NodeCommand } from './node-command.ts'
import { orUndefined } from '../../util/fallible.ts'

/** In the worker's data directory; contains a `SavedAnswer`. */
const ANSWER_FILE = 'containers-of-others'
/** An unattended terminal, as under tmux or `docker run -t`, must not keep the worker from starting. */
const ANSWER_TIMEOUT_MS = 60_000

/** A plain yes was given without the warning about sampled limits, so it holds only where there are cgroups. */
type SavedAnswer = 'no' | 'yes' | typeof YES_WITHOUT_CGROUPS
const YES_WITHOUT_CGROUPS = 'yes, also without cgroups'

export interface ContainerConsent {
  readonly isGiven: boolean
  /** it does not cover containers whose limits are only sampled */
  readonly needsCgroups?: boolean
  /** Saves a new decision. To be called once the worker owns its data directory. */
  readonly remember?: () => Promise<void>
}

/** Whether the worker runs containers of other people: by its option, else the saved answer, else by asking. */
export async function containerConsent(
  command: NodeCommand & { readonly ownCluster?: unknown },
  dataDir: string
): Promise<ContainerConsent> {
  const file = join(dataDir, ANSWER_FILE)
  const decided = (answer: SavedAnswer): ContainerConsent => ({
    ...consentOf(answer),
    remember: async () => await replaceFile(file, `${answer}\n`)
  })
  if (command.containersOfOthers === true) return { isGiven: true }
  if (command.containersOfOthers === false) return decided('no')
  const saved = existsSync(file) ? readFileSync(file, 'utf8').trim() : undefined
  const isRelevant = command.containers && command.ownCluster === undefined
  const mayAsk = isRelevant && command.output !== 'json' && isInteractive()
  if (!mayAsk || (saved !== undefined && saved !== 'yes')) return consentOf(saved)
  const { checkContainers } = await import('../../runtime/containers/container-check.ts')
  const check = await checkContainers(containerOptions(command))
  if (saved === 'yes' && !check.isSampled) return consentOf(saved)
  const answer = await askAboutContainers(check)
  if (answer === undefined) return consentOf(saved)
  if (!answer) return decided('no')
  return decided(check.isSampled ? YES_WITHOUT_CGROUPS : 'yes')
}

function consentOf(answer: string | undefined): ContainerConsent {
  return { isGiven: answer === 'yes' || answer === YES_WITHOUT_CGROUPS, needsCgroups: answer === 'yes' }
}

/** False for a background job too: reading the terminal would stop it with SIGTTIN. */
function isInteractive(): boolean {
  if (!process.stdin.isTTY || !process.stderr.isTTY) return false
  const groups = orUndefined(processGroups)
  return groups !== undefined && groups[0] === groups[1]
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

/**
 * Explains the risk and asks for consent, or says why consent would have no effect. Undefined if there was no question
 * or no answer.
 * @param whose as in "containers of …"
 */
export async function askAboutContainers(check: ContainerCheck, whose = 'other people'): Promise<boolean | undefined> {
  if (check.obstacle !== undefined) {
    say(`Containers of ${whose} cannot run here: ${check.obstacle.text}.`)
    say(`To change that, ${check.obstacle.remedy}.`)
    return undefined
  }
  if (!isInteractive()) return undefined
  say(`Container apps of ${whose} share the kernel of this machine: a hostile one can freeze it until you reset it.`)
  if (check.isSampled) say(`Also, ${SAMPLED_LIMITS}.`)
  say('Python and WebAssembly apps run either way. Your answer is remembered;')
  say('--containers-of-others and --no-containers-of-others override it.')
  process.stderr.write(`Run containers of ${whose}? [y/N] `)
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
