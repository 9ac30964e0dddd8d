import { NightshiftError } from '../model/errors.ts'
import type { InputOptions } from '../commands/client/template/input-options.ts'
import {
  combine,
  type FindFiles,
  type InputSource,
  readInputs,
  type Row,
  zip
} from '../commands/client/template/inputs.ts'

/**
 * Reads the input of `map` as release 0.2 did: empty lines are skipped, values are not trimmed, a linked source is
 * paired with all earlier ones and the shorter side repeats, and empty input is an error.
 */
export async function readInputsOfRelease(
  sources: readonly InputSource[],
  options: InputOptions,
  findFiles: FindFiles
): Promise<readonly Row[]> {
  let rows: readonly Row[] | undefined
  for (const source of sources) {
    const next = await readSource(source, options, findFiles)
    const isLinked = options.link === true || ('isLinked' in source && source.isLinked === true)
    if (rows === undefined) rows = next
    else rows = isLinked ? zip(rows, next, true) : combine([rows, next])
  }
  if (rows === undefined || rows.length === 0)
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', 'the input is empty: there is nothing to run')
  return rows
}

async function readSource(source: InputSource, options: InputOptions, findFiles: FindFiles): Promise<readonly Row[]> {
  const { trim = 'n', colsep } = options
  if (source.kind === 'lines')
    return await readInputs([{ ...source, skipsEmpty: true }], { ...options, trim }, findFiles)
  // values on the command line had no columns
  return await readInputs(
    [source],
    { ...options, trim, colsep: source.kind === 'values' ? undefined : colsep },
    findFiles
  )
}
