import { hash } from 'node:crypto'
import { lstat, realpath } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { findCoordinator } from '../../sdk/client/connect.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { ChunkView } from '../../coordinator/access/chunks.ts'
import { NightshiftError } from '../../model/errors.ts'
import { jobEnded } from '../../model/states.ts'
import { counted } from '../../model/words.ts'
import { autoLoadedIn } from '../../sdk/auto-loaded.ts'
import { ledByLink } from '../../fs/folder-files.ts'
import { fileSha256 } from '../../fs/file-hash.ts'
import { openNew, replaceFile, saveNamed } from '../../fs/replace-file.ts'
import { sealStart } from '../../verification/rules/sealed-file.ts'
import { type CommandOptions, EXIT, printResult, say } from '../output.ts'
import { formatBytes, formatTime } from '../../util/format.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { TERMINAL } from '../terminal.ts'
import { downloadFiles, folderBelow, saveFiles, saveResult, setAside } from '../../sdk/results/result-folder.ts'

interface GetCommand extends CommandOptions {
  readonly out?: string
  readonly chunk?: number
  readonly input?: boolean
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
  return await getOutput(client, id, command)
}

async function getOutput(client: Nightshift, id: string, command: GetCommand): Promise<number> {
  const job = await client.jobs.get(id)
  if (!jobEnded(job.state))
    throw new NightshiftError('NS_E_JOB_STATE', `job ${job.id} is ${job.state.toLowerCase()}: it has no result yet`, {
      remedy:
        `"nightshift job wait ${job.id} --out DIR" waits for it; ` +
        `"nightshift job logs ${job.id}" shows what its tasks printed so far`
    })
  const out = command.out ?? `job-${job.id}`
  const [outputs, logFolder] = [await subdirectory(out, 'outputs'), await subdirectory(out, 'logs')]
  const files = await saveResult(TERMINAL, client, job.id, outputs)
  await saveLogs(client, `/v1/computing/jobs/${job.id}/logs`, join(logFolder, 'tasks.ndjson'))
  const receipt = join(out, 'receipt.json')
  await saveReceipt(client, job.id, receipt)
  printResult(
    command.output,
    { id: job.id, state: job.state, out, files, receipt },
    `${counted(files.length, 'file')} in ${outputs}, logs in ${logFolder}`,
    `receipt in ${receipt}; check it anywhere with: nightshift receipt verify ${receipt} --outputs ${outputs}`
  )
  if (job.removedAt !== undefined && command.output !== 'json')
    say(`the coordinator keeps them until ${formatTime(job.removedAt)}`)
  if (job.state === 'COMPLETED') return EXIT.done
  say(`the job is ${job.state.toLowerCase()}: it has no result`)
  return EXIT.jobFailed
}

async function getInput(client: Nightshift, chunk: ChunkView, command: GetCommand): Promise<void> {
  const { jobId, chunk: index, environment, app, input } = chunk
  const { data, params } = await saveInput(client, chunk, command.out)
  printResult(
    command.output,
    { id: jobId, chunk: index, app, data, params, environment },
    `${data} (${formatBytes(input.size)}) and ${params} are what ${app} was given as chunk ${index}`,
    `  try an app on it as a worker would: nightshift app test DIR --chunk ${jobId}/${index}`
  )
}

/** Writes what the app was given, named as in the `example` folder of an app: data.bin and params.json. */
export async function saveInput(
  client: Nightshift,
  chunk: ChunkView,
  out = chunkFolder(chunk),
  signal?: AbortSignal
): Promise<{ readonly out: string; readonly data: string; readonly params: string }> {
  const data = await downloadInput(client, chunk, out, signal)
  const params = join(out, 'params.json')
  const text = `${JSON.stringify(chunk.environment.params ?? {}, undefined, 2)}\n`
  await setOtherAside(params, hash('sha256', text))
  await replaceFile(params, text, { mode: 0o666 })
  return { out, data, params }
}

/** Fetches the data of a chunk to `data.bin` in this folder. */
export async function downloadInput(
  client: Nightshift,
  { jobId, chunk, input }: ChunkView,
  dir: string,
  signal?: AbortSignal
): Promise<string> {
  if (!input.isHere)
    throw new NightshiftError(
      'NS_E_BLOB_MISSING',
      `the data of chunk ${chunk} is gone: a job that is complete or aborted gives back the room of its chunks`,
      { remedy: `a failed job keeps them until it is removed; "nightshift job get ${jobId}" fetches the output` }
    )
  await setOtherAside(join(await folderBelow(dir, '.'), 'data.bin'), input.sha256)
  await downloadFiles(
    TERMINAL,
    client,
    [{ path: 'data.bin', size: input.size, sha256: input.sha256 }],
    dir,
    'the chunk',
    signal
  )
  return join(dir, 'data.bin')
}

/** A file of this name with other content may be the user's. */
async function setOtherAside(file: string, sha256: string): Promise<void> {
  const info = await lstat(file).catch(() => undefined)
  if (info?.isFile() === true && (await fileSha256(file)) !== sha256) await setAside(TERMINAL, file)
}

async function getChunkResult(client: Nightshift, chunk: ChunkView, command: GetCommand): Promise<void> {
  const { jobId, chunk: index, state, result, error } = chunk
  const out = command.out ?? chunkFolder(chunk)
  const [results, logs] = [join(out, 'result'), join(out, 'logs.ndjson')]
  if (result !== undefined) await saveFiles(TERMINAL, client, jobId, result, await subdirectory(out, 'result'))
  await saveLogs(client, `/v1/computing/jobs/${jobId}/logs?chunk=${index}`, logs)
  printResult(
    command.output,
    { id: jobId, chunk: index, state, out, files: result ?? null, error },
    result === undefined
      ? `chunk ${index} is ${state} and has no result of its own here; its logs are in ${logs}`
      : `${counted(result.length, 'file')} in ${results}, logs in ${logs}`
  )
  if (error !== undefined) say(`error ${error.code}: ${error.message}\n  what to do: ${error.remedy ?? ''}`)
}

/** The user did not type this name: as a symlink it must not lead to a directory like `.bashrc.d`. */
async function subdirectory(out: string, name: string): Promise<string> {
  const folder = await folderBelow(out, name)
  const isAutoLoaded = await autoLoadedIn(out)
  if ((await lstat(folder)).isSymbolicLink() && (await isAutoLoaded(join(name, 'file'))))
    throw ledByLink(folder, await realpath(folder))
  return folder
}

function chunkFolder({ jobId, chunk }: ChunkView): string {
  return join(`job-${jobId}`, `chunk-${chunk}`)
}

export async function saveReceipt(
  client: Nightshift,
  id: string,
  file: string,
  signal?: AbortSignal,
  mostMode?: number
): Promise<void> {
  const path = `/v1/computing/jobs/${id}/receipt`
  if (await isOtherFile(file)) await setAside(TERMINAL, file)
  await saveNamed(file, async () => await client.stream(path, signal), mostMode)
}

/** Whether something is there that is no receipt of a job, and no link, which is replaced at no loss. */
async function isOtherFile(file: string): Promise<boolean> {
  const info = await lstat(file).catch(() => undefined)
  if (info === undefined || info.isSymbolicLink()) return false
  const start = sealStart('job')
  return !info.isFile() || (await text(fileBytes(file, { end: start.length - 1 })).catch(() => '')) !== start
}

async function saveLogs(client: Nightshift, path: string, target: string): Promise<void> {
  await folderBelow(dirname(target), '.')
  const file = (await openNew(target)).createWriteStream()
  await pipeline(async function* () {
    for await (const line of client.textLines(path)) yield `${line}\n`
  }, file)
}
