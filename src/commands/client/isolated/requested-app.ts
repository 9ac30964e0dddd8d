import { dirname } from 'node:path'
import type { BlockDirectory } from '../../../data/blocks/block-directory.ts'
import { tryStat } from '../../../fs/entries.ts'
import { DEFAULT_TRIES } from '../../../model/command.ts'
import { allowsUntrustedWorkers } from '../exposure-checks.ts'
import type { PlannedTask, TaskList } from '../tasks.ts'
import type { CommandRequest, FilledCommand } from '../types.ts'
import { type CommandChunk, type IsolatedCommand, mapApp } from './chunks.ts'
import { mapManifest } from './manifest.ts'

export function isolatedCommand({ command, named }: PlannedTask, { root }: Pick<TaskList, 'root'>): IsolatedCommand {
  const directories = named
    .map(({ type, typed }) => (type === 'directory' ? typed : dirname(typed)))
    .filter(path => path !== root.path && root.contains(path) && tryStat(path)?.isDirectory() === true)
  return { ...command, directories: [...new Set(directories)].map(path => root.display(path)) }
}

/** The app that runs these chunks with the request's settings. */
export async function requestedApp<C extends FilledCommand>(
  request: CommandRequest<C>,
  chunks: readonly CommandChunk[],
  token: string
): Promise<BlockDirectory> {
  const { env = process.env, envNames = [], base = [], tries = DEFAULT_TRIES, okCodes, timeoutS } = request
  const names = envNames.map(given => (`BASH_FUNC_${given}%%` in env ? `BASH_FUNC_${given}%%` : given))
  return await mapApp(mapManifest(request), chunks, base, {
    token,
    tries,
    okCodes,
    timeoutS,
    clock: !allowsUntrustedWorkers(request),
    env: Object.fromEntries(names.map(variable => [variable, env[variable] ?? '']))
  })
}
