import { join } from 'node:path'
import type { LocalFile } from './files.ts'
import type { Value } from '../../sdk/template/replacement.ts'

/** Python cannot import from a folder of this name. */
export const FROM_OUTSIDE = 'from-outside'

/**
 * Gives a file from outside of the current folder one of its own. Others may have chosen its name, and no list has all
 * names that some program loads beside the user's script. What is made beside it, as by gunzip, stays there too.
 */
export function fileApart(file: LocalFile, cwd: string): LocalFile {
  return file.hostPath === join(cwd, file.path) ? file : { ...file, path: join(FROM_OUTSIDE, file.path) }
}

export function keptApart(value: Value, cwd: string): Value {
  if (value.file === undefined) return value
  const file = fileApart(value.file, cwd)
  return { text: file.path, file }
}
