import type { FileRef } from '../../../model/files.ts'
import type { Store } from '../../../model/services.ts'
import type { JobRecord } from '../../job-state.ts'
import { OUTPUTS } from '../../tables.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'

/** A full list can take hundreds of megabytes, and the database holds several copies of a record while handling it. */
export const FILES_PER_RECORD = 1000

/**
 * Writes a job's output list. It takes effect once the job record has the file count.
 * @throws NS_E_DISK
 */
export async function writeOutputs(
  { store, reserve }: CoordinatorIo,
  id: string,
  files: readonly FileRef[],
  signal: AbortSignal
): Promise<void> {
  for (let at = 0; at < files.length; at += FILES_PER_RECORD) {
    const write = OUTPUTS.put(at === 0 ? id : [id, at], files.slice(at, at + FILES_PER_RECORD))
    await reserve.record(Buffer.byteLength(write.value ?? ''), async () => {
      // the job may have ended and been erased
      signal.throwIfAborted()
      await store.batch([write])
    })
  }
}

/** All listed output files, including those of an interrupted assembly. */
export async function* listedOutputs(store: Pick<Store, 'get' | 'range'>, id: string): AsyncGenerator<FileRef> {
  yield* (await OUTPUTS.get(store, id)) ?? []
  for await (const files of OUTPUTS.values(store, id)) yield* files
}

export async function readOutputs(
  store: Pick<Store, 'get' | 'range'>,
  { id, outputs }: Pick<JobRecord, 'id' | 'outputs'>
): Promise<readonly FileRef[]> {
  const files: FileRef[] = []
  if (outputs > 0) for await (const file of listedOutputs(store, id)) if (files.push(file) === outputs) break
  return files
}
