// NIGHTSHIFT_COMPAT=0.2: the meanings that release 0.3 replaced, for scripts that were written before it.
import type { Command } from 'commander'
import { NightshiftError } from '../model/errors.ts'
import type { Halt } from '../commands/client/types.ts'
import { changedDefaults } from '../util/changed-defaults.ts'

const VARIABLE = 'NIGHTSHIFT_COMPAT'
/** `changedDefaults` and the Python package adapt to 0.3 by themselves. */
const WITHOUT_ADAPTER = /^(0\.[34](\.\d+)?)?$/

/** Makes a top-level command, and the nodes that it starts, behave as in the release that the variable names. */
export function adaptToRelease(command: Command): void {
  const release = process.env[VARIABLE] ?? ''
  if (WITHOUT_ADAPTER.test(release)) return
  if (!/^0\.2(\.0)?$/.test(release))
    throw new NightshiftError('NS_E_USAGE', `${VARIABLE} names no release with an adapter: ${release}`, {
      remedy: `set ${VARIABLE}=0.2 or 0.3, or unset it`
    })
  Object.assign(changedDefaults, {
    usesProxyVariables: false,
    keepsUserCaches: false,
    keepsGreyTiles: false,
    createsNamedDirectories: false,
    appendsToLogs: false
  })
  if (command.name() === 'map') command.hook('preAction', adaptMap)
}

async function adaptMap(command: Command): Promise<void> {
  const { inPlace, halt } = command.opts<{ inPlace?: boolean; halt?: Halt }>()
  // each command had a directory of its own, and the job stored its results
  if (inPlace !== true) command.setOptionValue('isolated', true)
  if (halt !== undefined) command.setOptionValue('halt', { ...halt, when: 'now' })
  command.setOptionValue('matchesCase', true)
  command.setOptionValue('readInputs', (await import('./map-inputs.ts')).readInputsOfRelease)
}
