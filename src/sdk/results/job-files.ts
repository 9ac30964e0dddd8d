import { hash } from 'node:crypto'
import { lstat, realpath, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { syncPaths } from '../../fs/sync.ts'
import type { Nightshift } from '../client/nightshift.ts'
import type { ChunkView } from '../../coordinator/access/chunks.ts'
import { NightshiftError } from '../../model/errors.ts'
import { autoLoadedIn } from '../auto-loaded.ts'
import { fileSha256 } from '../../fs/file-hash.ts'
import { openNew, replaceFile, saveToUserPath } from '../../fs/replace-file.ts'
import { sealStart } from '../../verification/sealed-file.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { downloadFiles, ensureOutputSubdir, backUpUserFile, requireUnchanged, saveFiles } from './result-directory.ts'
import type { OverwriteOptions } from './output-conflicts.ts'
import type { Frontend } from '../frontend.ts'
import type { JobView } from '../../model/job-view.ts'
import { jobEnded } from '../../model/states.ts'
import { symlinkRedirectError } from '../../fs/symlink-exposure.ts'
import { quoted } from '../../model/shell-word.ts'

/** Saves a chunk's input as data.bin and params.json, the layout of an app's `example` directory. */
export async function saveInput(
  frontend: Frontend,
  client: Nightshift,
  chunk: ChunkView,
  out = defaultChunkDir(chunk),
  signal?: AbortSignal
): Promise<{ readonly out: string; readonly data: string; readonly params: string }> {
  const data = await downloadInput(frontend, client, chunk, out, signal)
  const params = join(out, 'params.json')
  const text = `${JSON.stringify(chunk.environment.params ?? {}, undefined, 2)}\n`
  await backUpIfDifferent(frontend, params, hash('sha256', text))
  await replaceFile(params, text, { mode: 0o666 })
  return { out, data, params }
}

/** Downloads a chunk to `data.bin` in `dir`. */
export async function downloadInput(
  frontend: Frontend,
  client: Nightshift,
  { jobId, chunk, input }: ChunkView,
  dir: string,
  signal?: AbortSignal
): Promise<string> {
  if (!input.isHere)
    throw new NightshiftError(
      'NS_E_BLOB_MISSING',
      `the data of chunk ${chunk} is gone: chunks are deleted when a job completes`,
      { remedy: `a failed or aborted job keeps them; "nightshift job get ${jobId}" fetches the output` }
    )
  await backUpIfDifferent(frontend, join(await ensureOutputSubdir(dir, '.'), 'data.bin'), input.sha256)
  await downloadFiles(
    frontend,
    client,
    [{ path: 'data.bin', size: input.size, sha256: input.sha256 }],
    dir,
    'the chunk',
    signal
  )
  return join(dir, 'data.bin')
}

/** An existing file with different content may be the user's. */
async function backUpIfDifferent(frontend: Frontend, file: string, sha256: string): Promise<void> {
  const info = await lstat(file).catch(() => undefined)
  if (info?.isFile() === true && (await fileSha256(file)) !== sha256) await backUpUserFile(frontend, file)
}

/** The user did not type this name: as a symlink it must not lead to a directory like `.bashrc.d`. */
export async function subdirectory(out: string, name: string): Promise<string> {
  const dir = await ensureOutputSubdir(out, name)
  const isAutoLoaded = await autoLoadedIn(out)
  if ((await lstat(dir)).isSymbolicLink() && (await isAutoLoaded(join(name, 'file'))))
    throw symlinkRedirectError(dir, await realpath(dir))
  return dir
}

export function defaultChunkDir({ jobId, chunk }: ChunkView): string {
  return join(`job-${jobId}`, `chunk-${chunk}`)
}

/** The result of one chunk must not replace that of another. */
export const chunkOwner = (jobId: string, chunk: number): string => `${jobId}, chunk ${chunk}`

export async function saveReceipt(
  frontend: Frontend,
  client: Nightshift,
  id: string,
  file: string,
  signal?: AbortSignal,
  maxMode?: number
): Promise<void> {
  const path = `/v1/computing/jobs/${id}/receipt`
  if (await needsBackup(file)) await backUpUserFile(frontend, file)
  await saveToUserPath(file, async () => await client.stream(path, signal), maxMode)
}

/** Whether the path needs a backup. Job receipts and symlinks can be replaced without loss. */
async function needsBackup(file: string): Promise<boolean> {
  const info = await lstat(file).catch(() => undefined)
  if (info === undefined || info.isSymbolicLink()) return false
  const start = sealStart('job')
  return !info.isFile() || (await text(fileBytes(file, { end: start.length - 1 })).catch(() => '')) !== start
}

export async function saveLogs(client: Nightshift, path: string, target: string): Promise<void> {
  await ensureOutputSubdir(dirname(target), '.')
  const file = (await openNew(target)).createWriteStream()
  await pipeline(async function* () {
    for await (const line of client.textLines(path)) yield `${line}\n`
  }, file)
  await syncPaths([target, dirname(target)])
}

/** Saves the receipt next to the output directory, and returns its path. */
export async function saveReceiptBeside(
  frontend: Frontend,
  client: Nightshift,
  id: string,
  out: string,
  signal?: AbortSignal
): Promise<string> {
  const file = `${out}.receipt.json`
  // The receipt lists parameters and file names, so it inherits the permissions of the output directory.
  await saveReceipt(frontend, client, id, file, signal, (await stat(resolve(out))).mode & 0o666)
  return file
}

/** Saves the output, logs and receipt of a job that has ended. */
export async function saveJob(
  frontend: Frontend,
  client: Nightshift,
  job: JobView,
  { out = `job-${job.id}`, overwrite }: OverwriteOptions & { readonly out?: string | undefined } = {}
) {
  if (!jobEnded(job.state))
    throw new NightshiftError('NS_E_JOB_STATE', `job ${job.id} is ${job.state.toLowerCase()}: it has no result yet`, {
      remedy:
        `"nightshift job wait ${job.id} --out ${quoted(join(out, 'outputs'))}" waits for it; ` +
        `"nightshift job get ${job.id} --partial" fetches what is finished; ` +
        `"nightshift job logs ${job.id}" shows what its tasks printed so far`
    })
  const [outputs, logDir] = [await subdirectory(out, 'outputs'), await subdirectory(out, 'logs')]
  const made = await client.jobs.outputs(job.id, { withModes: true })
  const files = await saveFiles(frontend, client, job.id, made, outputs, { overwrite })
  await saveLogs(client, `/v1/computing/jobs/${job.id}/logs`, join(logDir, 'tasks.ndjson'))
  const receipt = join(out, 'receipt.json')
  await saveReceipt(frontend, client, job.id, receipt)
  requireUnchanged(made)
  return { out, outputs, logDir, files, receipt }
}
