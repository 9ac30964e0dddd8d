import { join } from 'node:path'
import { findCoordinator } from '../../sdk/client/connect.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { ChunkView } from '../../coordinator/access/chunks.ts'
import { NightshiftError } from '../../model/errors.ts'
import { counted } from '../../model/labels.ts'
import { EXIT, type OutCommand, printResult, say } from '../output.ts'
import { formatBytes, formatTime } from '../../util/format.ts'
import { TERMINAL } from '../terminal.ts'
import { requireUnchanged, saveFiles } from '../../sdk/results/result-directory.ts'
import { chunkOwner, subdirectory, saveLogs, saveInput, defaultChunkDir, saveJob } from '../../sdk/results/job-files.ts'
import { rangesText } from '../../model/partial-result.ts'
import { tuneHeapGrowth } from '../../util/v8-flags.ts'
import { quoted } from '../../model/shell-word.ts'

interface GetCommand extends OutCommand {
  readonly chunk?: number
  readonly input?: boolean
  readonly partial?: boolean
  readonly overwrite?: boolean
}

/** `nightshift job get`: the output, logs and receipt of a job, or one of its chunks. */
export async function getJob(id: string, command: GetCommand): Promise<number> {
  const client = await findCoordinator(command.data)
  if (command.chunk !== undefined) {
    const chunk = await client.jobs.chunk(id, command.chunk)
    await (command.input === true ? getInput(client, chunk, command) : getChunkResult(client, chunk, command))
    return EXIT.done
  }
  if (command.input === true)
    throw new NightshiftError('NS_E_USAGE', '--input fetches what one chunk was given', {
      remedy: 'say which with --chunk N'
    })
  return await (command.partial === true ? getPartial : getOutput)(client, id, command)
}

/** The files get a directory of their own, so that nobody takes them for the complete output. */
async function getPartial(client: Nightshift, name: string, command: GetCommand): Promise<number> {
  const { id, state, isCommandJob } = await client.jobs.get(name)
  const partial = await client.jobs.partial(id)
  const { chunks, missing, isAssembled, warnings } = partial
  const out = await subdirectory(command.out ?? `job-${id}`, 'partial')
  const files = await saveFiles(TERMINAL, client, id, partial.files, out, command)
  requireUnchanged(partial.files)
  for (const warning of warnings) say(`warning: ${warning}`)
  const unit = isCommandJob === true ? 'command' : 'chunk'
  printResult(
    command.output,
    { id, state, out, ...partial, files },
    `${counted(files.length, 'file')} in ${out}, from ${chunks.done} of ${counted(chunks.total, unit)}` +
      (isAssembled || files.length === 0 ? '' : `, with a directory for each ${unit}`),
    missing.length > 0 && `missing ${unit}s: ${rangesText(missing)}`
  )
  return EXIT.done
}

async function getOutput(client: Nightshift, id: string, command: GetCommand): Promise<number> {
  const job = await client.jobs.get(id)
  tuneHeapGrowth()
  const { out, outputs, logDir, files, receipt } = await saveJob(TERMINAL, client, job, command)
  printResult(
    command.output,
    { id: job.id, state: job.state, out, files, receipt },
    `${counted(files.length, 'file')} in ${outputs}, logs in ${logDir}`,
    `receipt in ${receipt}; check it anywhere with: ` +
      `nightshift receipt verify ${quoted(receipt)} --outputs ${quoted(outputs)}`
  )
  if (job.removedAt !== undefined && command.output !== 'json')
    say(`the coordinator keeps them until ${formatTime(job.removedAt)}`)
  if (job.state === 'COMPLETED') return EXIT.done
  say(`the job is ${job.state.toLowerCase()}: it has no result`)
  if (job.chunks.done > 0) say(`  to get what is finished: nightshift job get ${job.id} --partial`)
  return EXIT.jobFailed
}

const fromText = ({ inputPath }: ChunkView): string => (inputPath === undefined ? '' : `, from ${inputPath}`)

async function getInput(client: Nightshift, chunk: ChunkView, command: GetCommand): Promise<void> {
  const { jobId, chunk: index, environment, app, input, inputPath } = chunk
  if ((await client.jobs.get(jobId)).isCommandJob === true)
    throw new NightshiftError('NS_E_JOB_STATE', `job ${jobId} read its input where it is, and stored none`, {
      remedy: 'leave out --input'
    })
  const { data, params } = await saveInput(TERMINAL, client, chunk, command.out)
  printResult(
    command.output,
    { id: jobId, chunk: index, inputPath, app, data, params, environment },
    `${data} (${formatBytes(input.size)}) and ${params} are what ${app} was given as chunk ${index}${fromText(chunk)}`,
    `  try an app on it as a worker would: nightshift app test DIR --chunk ${jobId}/${index}`
  )
}

async function getChunkResult(client: Nightshift, chunk: ChunkView, command: GetCommand): Promise<void> {
  const { jobId, chunk: index, state, result, error } = chunk
  const out = command.out ?? defaultChunkDir(chunk)
  const [results, logs] = [join(out, 'result'), join(out, 'logs.ndjson')]
  if (result !== undefined)
    await saveFiles(TERMINAL, client, chunkOwner(jobId, index), result, await subdirectory(out, 'result'), command)
  await saveLogs(client, `/v1/computing/jobs/${jobId}/logs?chunk=${index}`, logs)
  requireUnchanged(result ?? [])
  printResult(
    command.output,
    { id: jobId, chunk: index, inputPath: chunk.inputPath, state, out, files: result ?? null, error },
    result === undefined
      ? `chunk ${index} is ${state} and has no result of its own here; its logs are in ${logs}`
      : `${counted(result.length, 'file')} in ${results}, logs in ${logs}`
  )
  if (error !== undefined) say(`error ${error.code}: ${error.message}\n  what to do: ${error.remedy ?? ''}`)
}
