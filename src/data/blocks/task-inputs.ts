import type { BlockKind } from '../../model/block.ts'
import type { FileRef } from '../../model/files.ts'
import type { ChunkStore } from '../../model/services.ts'
import type { InputFile } from '../../model/task.ts'

/** Above this count files are read lazily, so that queued tasks cannot exhaust memory. */
const MAX_EAGER_FILES = 1024

/**
 * Stored files as inputs of a task. Small ones are in memory, unless there are very many, and large ones are paths.
 * @throws NS_E_BLOB_MISSING
 */
export async function blobInputs(files: readonly FileRef[], blobs: ChunkStore): Promise<readonly InputFile[]> {
  if (files.length > MAX_EAGER_FILES)
    return files.map(({ path, size, sha256 }) => ({ path, size, content: async () => await blobs.content(sha256) }))
  return await Promise.all(
    files.map(async ({ path, size, sha256 }) => ({ path, size, content: await blobs.content(sha256) }))
  )
}

export interface EnvironmentInput {
  readonly kind: BlockKind
  /** default `{}` */
  readonly params?: Readonly<Record<string, unknown>> | undefined
  readonly jobId: string
  readonly taskId: string
  /** apps only */
  readonly chunk?: number | undefined
  readonly chunkCount?: number | undefined
  /** equal for all attempts of a chunk, so that pseudo-random apps agree */
  readonly seed?: string | number | undefined
  /** for an app that declares `ignores_position` */
  readonly hidesPosition?: boolean | undefined
}

const PARAMS_VARIABLE = { app: 'APP_PARAMS', partitioner: 'PARTITIONER_PARAMS', assembler: 'ASSEMBLER_PARAMS' } as const

/** The environment of a block. The executor adds the variables for its directories. */
export function blockEnvironment(input: EnvironmentInput): Record<string, string> {
  const env: Record<string, string> = {
    [PARAMS_VARIABLE[input.kind]]: JSON.stringify(input.params ?? {}),
    JOB_ID: input.jobId,
    TASK_ID: input.taskId
  }
  if (input.seed !== undefined) env['CHUNK_SEED'] = String(input.seed)
  // a task's id ends in the number of its chunk
  if (input.hidesPosition === true) return { ...env, TASK_ID: `t-${String(input.seed ?? 0).slice(0, 16)}` }
  if (input.chunk !== undefined) env['CHUNK_NUMBER'] = String(input.chunk)
  if (input.chunkCount !== undefined) env['CHUNK_COUNT'] = String(input.chunkCount)
  return env
}
