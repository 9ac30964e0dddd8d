import { NightshiftError } from '../../model/errors.ts'
import { readFailedCommands } from '../../commands/client/joblog.ts'
import { expandCommands, type ExpandRequest, type Expansion } from '../../commands/client/template/expand.ts'
import type { MapOptions } from './options.ts'

/** `--retry-failed`: as in GNU parallel, the commands come from the job log, and a command or input is ignored. */
export async function expandFailed(
  { cwd, env, isIsolated, basefile }: Pick<ExpandRequest, 'cwd' | 'env' | 'isIsolated' | 'basefile'>,
  { joblog, pipe, pipepart, resume, resumeFailed, okCodes }: MapOptions
): Promise<Expansion> {
  if (joblog === undefined)
    throw new NightshiftError('NS_E_USAGE', '--retry-failed takes its commands from a job log', {
      remedy: 'add --joblog FILE, or repeat the original line with --resume-failed'
    })
  if ((pipe ?? pipepart) === true || isIsolated)
    throw new NightshiftError('NS_E_USAGE', 'a job log has neither blocks nor the input files of isolated commands', {
      remedy: 'repeat the original line with --resume-failed'
    })
  if ((resume ?? resumeFailed) === true)
    throw new NightshiftError('NS_E_USAGE', '--retry-failed cannot be combined with --resume or --resume-failed', {
      remedy: 'leave out one of them'
    })
  const failed = await readFailedCommands(joblog, okCodes)
  const sources = [{ kind: 'values', values: failed.map(({ line }) => line) }] as const
  const expansion = await expandCommands({ cwd, env, isIsolated, basefile, command: [], sources })
  const commands = expansion.commands.map((command, i) => {
    const seq = failed[i]?.seq ?? command.seq
    return { ...command, seq, args: { ...command.args, seq } }
  })
  return { ...expansion, commands, name: `failed commands of ${joblog}` }
}
