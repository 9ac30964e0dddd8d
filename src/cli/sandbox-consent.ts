import { Option } from 'commander'
import { runsUnsandboxed } from '../cluster/own-machine.ts'
import { sandboxProblem } from '../runtime/sandbox/isolation.ts'
import { NightshiftError } from '../model/errors.ts'
import { say } from './output.ts'
import { promptYesNo } from './prompt.ts'

export interface SandboxFlags {
  readonly allowProcessIsolation?: boolean
}

export function allowProcessIsolationOption(): Option {
  return new Option(
    '--allow-process-isolation',
    'if bubblewrap does not work here, run your own jobs without a sandbox; remembered'
  )
}

/**
 * Whether `up` or `join` shall run the owner's jobs without a sandbox. Asks if that is necessary and undecided.
 * @throws NS_E_ISOLATION when this machine could then run nothing
 */
export async function decideUnsandboxed({ allowProcessIsolation }: SandboxFlags): Promise<boolean> {
  const problem = await sandboxProblem()
  if (problem === undefined) return false
  const message = `this machine cannot sandbox apps: ${problem.cause}`
  const isAllowed = allowProcessIsolation === true || runsUnsandboxed()
  const { findSocket } = await import('../runtime/containers/engine.ts')
  const hasEngine = findSocket() !== undefined
  // otherwise the error below says it
  if (isAllowed || hasEngine || process.stderr.isTTY) {
    say(message)
    say(`  to get a sandbox: ${problem.remedy}`)
  }
  if (
    isAllowed ||
    (await promptYesNo('Run your own jobs without a sandbox? They can then do everything you can.')) === true
  ) {
    say('  your own jobs run without a sandbox; those of other users are refused')
    return true
  }
  const alternative = 'add --allow-process-isolation to run your own jobs without a sandbox'
  if (!hasEngine)
    throw new NightshiftError('NS_E_ISOLATION', message, { remedy: `${problem.remedy}; or ${alternative}` })
  say(`  only containers run here, so "map" needs --image; or ${alternative}`)
  return false
}
