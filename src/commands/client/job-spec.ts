import { statSync } from 'node:fs'
import { delimiter } from 'node:path'
import type { CommandJobSpec } from '../../model/command.ts'
import { LIMITS } from '../../model/limits.ts'
import { softLimits } from '../shared/resource-limits.ts'
import { NESTING_VARIABLE } from './nesting.ts'
import type { CommandSession } from './session.ts'
import { type CommandRequest, type FilledCommand, hasCheckpoints } from './types.ts'
import { writableDirectories } from './view.ts'

/** The rest of a large directory is shared as a named path, which leaves out only credentials. */
const MAX_BASEFILES = 200

/** The spec of the coordinator's job, for the commands that the session has so far. */
export function jobSpec<C extends FilledCommand>(
  given: CommandRequest<C>,
  { context, events }: CommandSession<C>
): CommandJobSpec {
  const { name, env = process.env, envNames = [], write = [], network, jobs, ...request } = given
  const cwd = context.list.root.path
  const { id, round } = context.journal.job
  // With the round in the spec, a retry adopts no result from before the user's fix.
  const variables = { ...env, ...sharingVariables(given), [NESTING_VARIABLE]: `${id}/${round}` }
  // Only in lockstep does a slot's view show what was written since its last command.
  const needsFreshView = context.isSequential || request.more !== undefined
  const scaled = (value: number | undefined, factor: number) => (value === undefined ? undefined : value * factor)
  return {
    name: name.slice(0, 150) || 'map',
    cwd,
    cwdInode: String(statSync(cwd, { bigint: true }).ino),
    env: Object.fromEntries(
      Object.entries(variables).flatMap(([key, value]) => (value === undefined ? [] : [[key, value]]))
    ),
    forwardEnv: [...envNames, NESTING_VARIABLE],
    umask: process.umask(),
    writable: request.inPlace === true ? [] : [...writableDirectories(context.list, write)],
    network: network === 'implied' ? undefined : network,
    inPlace: request.inPlace,
    placement: request.placement,
    parallel: jobs === undefined ? undefined : Math.min(jobs, LIMITS.parallelCommands),
    needsView: request.isChained,
    resourceLimits: request.resourceLimits ?? softLimits(),
    lockstep: (needsFreshView && request.inPlace !== true) || request.halt !== undefined,
    tries: request.tries,
    okCodes: request.okCodes?.slice(),
    timeoutMs: scaled(request.timeoutS, 1000),
    timeoutFactor: request.timeoutFactor,
    delayMs: scaled(request.delayS, 1000),
    memoryMiB: scaled(request.memoryGiB, 1024),
    cores: request.cores,
    gpus: request.gpus,
    priority: request.priority,
    slotToken: request.slotToken,
    checkpoint: hasCheckpoints(request) ? { intervalMs: scaled(request.checkpointIntervalS, 1000) } : undefined,
    liveOutput: events.onLiveOutput !== undefined
  }
}

/** See `sharingOf` and `localhostOf`. */
function sharingVariables(request: Pick<CommandRequest, 'share' | 'localhost' | 'base' | 'env'>): NodeJS.ProcessEnv {
  const { share, localhost, base = [], env = process.env } = request
  const basefiles = base.slice(0, MAX_BASEFILES).map(({ hostPath }) => hostPath)
  const all = [env['NIGHTSHIFT_BASEFILES'] ?? [], basefiles].flat()
  return {
    ...(share === undefined ? {} : { NIGHTSHIFT_SHARE: share }),
    ...(localhost === undefined ? {} : { NIGHTSHIFT_LOCALHOST: localhost }),
    ...(basefiles.length === 0 ? {} : { NIGHTSHIFT_BASEFILES: all.join(delimiter) })
  }
}
