import { chunkFiles } from '../../data/blocks/task-files.ts'
import { blobInputs } from '../../data/blocks/task-inputs.ts'
import { bypassSource } from '../../data/sources/input-files.ts'
import type { Block, ProgramEngine } from '../../model/block.ts'
import { allBytes, type FileRef } from '../../model/files.ts'
import type { BlobRef } from '../../model/services.ts'
import type { Job } from '../job-state.ts'
import { CUTS } from '../tables.ts'
import type { StepContent } from './content/job-locks.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { lackedSpace } from './job-waits.ts'
import { type EngineRun, runEngine } from './run-engine.ts'

/** Cut points, which a program engine writes next to its chunks. */
const CUTS_FILE = 'cuts.json'
const MAX_CUTS_BYTES = 16 * 1024 * 1024
const MAX_UNSYNCED_CHUNKS = 4

export async function partitionInSandbox(
  io: CoordinatorIo,
  job: Job,
  engine: Block | ProgramEngine,
  content: StepContent,
  { signal, warn }: Pick<EngineRun, 'signal' | 'warn'>
): Promise<readonly BlobRef[]> {
  const { id, user, spec } = job.record
  const stored: Promise<FileRef>[] = []
  const cut = async (): Promise<unknown> =>
    await cutInSandbox(io, { engine, jobId: id, user, spec, signal, warn, keepsLog: true }, async file => {
      // the partitioner's own files must not count as another program's
      if (stored.length === 0) content.waitForSpace = await io.waits.spaceWaiter(id, signal)
      // the next chunk is read while this one waits for the disk
      const read = Promise.withResolvers<void>()
      const put = content.put(withEnd(file.data, read.resolve), { signal }).then(ref => ({ path: file.path, ...ref }))
      stored.push(put)
      await Promise.race([read.promise, put])
      await stored.at(-MAX_UNSYNCED_CHUNKS)
    })
  const cuts = await io.waits
    .withDiskSpace(id, signal, cut, outcome => stored.length === 0 && lackedSpace(outcome))
    .finally(async () => await Promise.allSettled(stored))
  const made = await Promise.all(stored)
  await io.store.batch([cuts === undefined ? CUTS.delete(id) : CUTS.put(id, cuts)])
  return chunkFiles(made).map(({ sha256, size }) => ({ sha256, size }))
}

async function* withEnd(data: AsyncIterable<Uint8Array>, onEnd: () => void): AsyncGenerator<Uint8Array> {
  yield* data
  onEnd()
}

/** Runs a partitioner. Returns a program engine's cut points for the assembler. */
export async function cutInSandbox(
  io: CoordinatorIo,
  run: Omit<EngineRun, 'input' | 'collect'>,
  onChunk: EngineRun['collect']
): Promise<unknown> {
  const { source } = run.spec
  const files =
    source.length === 0 && 'manifest' in run.engine
      ? bypassSource().map(({ path, size }) => ({ path, size, content: new Uint8Array() }))
      : await blobInputs(source, io.blobs)
  let cuts: unknown
  await runEngine(io, 'partitioner', {
    ...run,
    input: { directory: 'SOURCE_DIR', files },
    collect: async file => {
      if ('manifest' in run.engine || file.path !== CUTS_FILE) await onChunk(file)
      else if (file.size <= MAX_CUTS_BYTES) cuts = JSON.parse(String(await allBytes(file.data)))
    }
  })
  return cuts
}
