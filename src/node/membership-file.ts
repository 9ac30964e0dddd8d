import type { Static, TSchema } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { readStateFile } from '../fs/read-file.ts'
import { NightshiftError } from '../model/errors.ts'
import { tryParseJson } from '../util/json.ts'

/**
 * Reads a file that says whom a node works with. Undefined if there is none.
 * @throws NS_E_DATA_CORRUPT with `remedy`
 */
export async function readMembership<Schema extends TSchema>(
  file: string,
  schema: Schema,
  remedy: string
): Promise<Static<Schema> | undefined> {
  const text = await readStateFile(file).catch((error: unknown) => {
    if (['ENOENT', 'ENOTDIR'].includes((error as NodeJS.ErrnoException).code ?? '')) return undefined
    throw error
  })
  if (text === undefined) return undefined
  const value = tryParseJson(text)
  if (Value.Check(schema, value)) return value
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} is corrupt`, { remedy })
}
