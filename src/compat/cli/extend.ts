import type { Command } from 'commander'
import type { Run } from '../../cli/options.ts'
import { transformJson } from '../../cli/output.ts'
import { adaptToRelease } from '../release-0.2.ts'
import { LEGACY_FLAGS } from './flags.ts'
import { LEGACY_JSON } from './json.ts'

/** Adds the flags and JSON fields of earlier releases to a command and its subcommands. */
export function addLegacySurface(command: Command, run: Run): void {
  adaptToRelease(command)
  extend(command, run, command.name())
}

function extend(command: Command, run: Run, words: string): void {
  LEGACY_FLAGS[words]?.(command, run)
  for (const child of command.commands) extend(child, run, `${words} ${child.name()}`)
  const addFields = LEGACY_JSON[words]
  command.hook('preAction', () =>
    transformJson(result =>
      addFields === undefined || 'error' in (result as object) ? result : addFields(result as never)
    )
  )
}
