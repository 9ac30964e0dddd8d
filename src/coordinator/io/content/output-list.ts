import type { FileRef } from '../../../model/files.ts'
import type { Store } from '../../../model/services.ts'
import type { JobRecord } from '../../job-state.ts'
import { OUTPUTS } from '../../tables.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'

/**
 * Files in one record. A whole list can have hundreds of megabytes, and the database has a record in memory several
 * times whenever it writes, copies or passes it.
 */
const FILES_IN_RECORD = 1000

/**
 * Writes the list of a job's output. It counts once the job's record has the number of its files.
 * @throws NS_E_DISK
 */
export async function writeOutputs(
  { store, reserve }: CoordinatorIo,
  id: string,
  files: readonly FileRef[],
  signal: AbortSignal
): Promise<void> {
  for (let at = 0; at < files.length; at += FILES_IN_RECORD) {
    const write = OUTPUTS.put(at === 0 ? id : [id, at], files.slice(at, at + FILES_IN_RECORD))
    await reserve.record(Buffer.byteLength(write.value ?? ''), async () => {
      // a job that has ended may be erased by now
      signal.throwIfAborted()
      await store.batch([write])
    })
  }
}

/** All files that were listed for a job, also by a step that did not come to its end. */
export async function* listedOutputs(store: Pick<Store, 'get' | 'range'>, id: string): AsyncGenerator<FileRef> {
  yield* (await OUTPUTS.get(store, id)) ?? []
  for await (const files of OUTPUTS.values(store, id)) yield* files
}

/** The output of a job. */
export async function readOutputs(
  store: Pick<Store, 'get' | 'range'>,
  { id, outputs }: Pick<JobRecord, 'id' | 'outputs'>
): Promise<readonly FileRef[]> {
  const files: FileRef[] = []
  if (outputs > 0) for await (const file of listedOutputs(store, id)) if (files.push(file) === outputs) break
  return files
}
