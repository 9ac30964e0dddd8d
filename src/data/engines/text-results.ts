import type { ResultSet } from '../../model/block.ts'
import { extensionOf, isMarker } from './input/file-names.ts'
import type { Bytes } from './input/streams.ts'
import { selectFiles } from './parameters.ts'

type Params = Readonly<Record<string, unknown>>

export interface TextResult {
  readonly chunk: number
  /** with its chunk, for messages */
  readonly path: string
  readonly extension: string
  readonly open: () => Bytes
}

/** The selected result files for an assembler that reads them as text. */
export async function* textResults(results: ResultSet, params: Params): AsyncIterable<TextResult> {
  for await (const { chunk, file } of selectFiles(results, params))
    if (!isMarker(file.path))
      yield {
        chunk,
        path: `${file.path} of chunk ${chunk}`,
        extension: extensionOf(file.path),
        open: () => results.open(file)
      }
}

/** The output is plain text, also where the results are compressed or workbooks. */
export async function textOutputName(results: ResultSet, params: Params): Promise<string> {
  if (typeof params['output'] === 'string') return params['output']
  for await (const { extension } of textResults(results, params)) return `result${extension.replace(/xls[xm]$/, 'csv')}`
  return 'result'
}
