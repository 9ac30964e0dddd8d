// Without --overwrite, a result replaces only unmodified files that its own job has written before.
import { join } from 'node:path'
import { fileSha256 } from '../../fs/file-hash.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { someOf } from '../../model/labels.ts'
import { resultOwnerOf } from './result-record.ts'
import { tryStat } from '../../fs/entries.ts'

export interface OverwriteOptions {
  /** replace another job's result, and rename the user's files that are in the way; default false */
  readonly overwrite?: boolean | undefined
}

/** No file has been written or removed when this is thrown. */
export class OutputConflict extends NightshiftError {
  constructor(message: string, remedy: string) {
    super('NS_E_OUTPUT_UNWRITABLE', message, { remedy })
  }
}

/**
 * @param owner the job that is to write there, if it exists yet
 * @throws OutputConflict if `dir` holds the output of another job
 */
export async function requireFreeDirectory(
  dir: string,
  owner: string | undefined,
  { overwrite }: OverwriteOptions
): Promise<void> {
  if (overwrite === true) return
  const holder = await resultOwnerOf(dir)
  if (holder === undefined || holder === owner) return
  throw new OutputConflict(
    `${dir} holds the output of another job (${holder})`,
    'choose another --out, or add --overwrite to delete that output'
  )
}

/** The files of a result whose names are taken in `dir` by other content, apart from the `earlier` result's. */
export async function filesInTheWay(
  dir: string,
  files: readonly FileRef[],
  earlier: ReadonlySet<string>
): Promise<readonly string[]> {
  const paths: string[] = []
  for (const { path, sha256 } of files) {
    const full = join(dir, path)
    const existing = tryStat(full)
    if (existing?.isFile() === true && !earlier.has(path) && (await fileSha256(full)) !== sha256) paths.push(path)
  }
  return paths
}

export function userFilesConflict(dir: string, paths: readonly string[]): OutputConflict {
  return new OutputConflict(
    `the result would replace files in ${dir} that this job did not write, or that were changed: ${someOf(paths)}`,
    'choose another --out, or add --overwrite, which keeps those files as .old'
  )
}
