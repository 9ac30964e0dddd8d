import type { Assembler, Partitioner, ProgramEngine, SourceFile } from '../../model/block.ts'
import {
  bytesPartitioner,
  concatAssembler,
  passthroughAssembler,
  passthroughPartitioner,
  replicatePartitioner
} from './any-data.ts'
import { filesPartitioner, tarAssembler, zipAssembler } from './archives.ts'
import { codeAssembler, codePartitioner } from './code-trees.ts'
import { csvAssembler } from './csv-assembler.ts'
import { databaseEngines, parquetRows } from './databases.ts'
import { documentAssembler, documentPartitioner } from './documents.ts'
import { dataFiles, PARQUET_START } from './input/file-names.ts'
import { firstBytes } from './input/streams.ts'
import { extractPartitioner } from './json-elements.ts'
import { logsAssembler } from './logs/logs-assembler.ts'
import { timePartitioner } from './logs/time-partitioner.ts'
import { mediaEngines } from './media.ts'
import { paramsPartitioner } from './parameter-grid.ts'
import { imagesAssembler, mosaicAssembler, tilesPartitioner } from './images.ts'
import { sumAssembler } from './sums.ts'
import { linesPartitioner, PARQUET, rowsPartitioner } from './tables.ts'

export type Engine = Partitioner | Assembler | ProgramEngine

/** Every built-in engine. A new one is an object in the file for its kind of data, and an entry here. */
const ENGINES: readonly Engine[] = [
  passthroughPartitioner,
  replicatePartitioner,
  bytesPartitioner,
  rowsPartitioner,
  linesPartitioner,
  paramsPartitioner,
  filesPartitioner,
  extractPartitioner,
  timePartitioner,
  documentPartitioner,
  codePartitioner,
  tilesPartitioner,
  passthroughAssembler,
  concatAssembler,
  csvAssembler,
  sumAssembler,
  logsAssembler,
  documentAssembler,
  codeAssembler,
  imagesAssembler,
  mosaicAssembler,
  zipAssembler,
  tarAssembler,
  ...databaseEngines,
  ...mediaEngines
]

function find<K extends Engine['kind']>(
  kind: K,
  name: string
): Extract<Engine, { kind: K }> | ProgramEngine | undefined {
  return ENGINES.find((engine): engine is Extract<Engine, { kind: K }> => engine.kind === kind && engine.name === name)
}

/** The engines of every coordinator. A partitioner and an assembler may have the same name. */
export const builtinEngines = {
  /** @param source the input files; "rows" has a separate implementation for Parquet */
  partitioner: (
    name: string,
    source: readonly { readonly path: string }[] = []
  ): Partitioner | ProgramEngine | undefined =>
    name === parquetRows.name && source.some(({ path }) => PARQUET.test(path))
      ? parquetRows
      : find('partitioner', name),
  /** whether the names of the input's files decide which partitioner this is, and so which parameters it has */
  isChosenByInput: (name: string): boolean => name === parquetRows.name,
  assembler: (name: string): Assembler | ProgramEngine | undefined => find('assembler', name),
  /** the partitioner and the assembler of that name */
  get: (name: string): readonly Engine[] => ENGINES.filter(engine => engine.name === name),
  names: (kind: Engine['kind']): readonly string[] =>
    ENGINES.filter(engine => engine.kind === kind).map(({ name }) => name),
  list: (): readonly Engine[] => ENGINES
} as const

/** The partitioner of that name for these files. Parquet is known by its content, whatever its extension. */
export async function partitionerFor(
  name: string,
  source: readonly SourceFile[]
): Promise<Partitioner | ProgramEngine | undefined> {
  const first = name === parquetRows.name ? dataFiles(source).find(({ size }) => size > 0) : undefined
  const isParquet = first !== undefined && PARQUET_START.equals(await firstBytes(first, PARQUET_START.length))
  return isParquet ? parquetRows : builtinEngines.partitioner(name, source)
}
