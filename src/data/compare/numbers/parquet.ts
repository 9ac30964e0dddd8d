import { createRequire } from 'node:module'
import type * as DuckDB from '@duckdb/node-api'
import { errorMessage } from '../../../model/errors.ts'
import { sqlFiles, sqlName } from '../../engines/programs/tables/sql.ts'
import { type Both, both, type FilePair, Mismatch, MissingTool, requireSame } from '../pair.ts'
import { Malformed, type Region } from '../region.ts'
import { withPaths } from '../scratch.ts'
import { EPSILON, type Locate, type NumberSink } from './survey.ts'
import { compareNumbers } from './tolerance.ts'

/** The values at one path of a nested column, as a query of `row` and `v`. */
interface Leaf {
  readonly name: string
  /** set for floating-point types */
  readonly epsilon?: number | undefined
  readonly query: (table: string) => string
}

const OPTIONS = {
  // with several threads, rows would not keep their order
  threads: '1',
  autoinstall_known_extensions: 'false',
  autoload_known_extensions: 'false',
  enable_external_file_cache: 'false',
  memory_limit: '512MB',
  // the statistics in a file's footer are untrusted
  disabled_optimizers: 'statistics_propagation'
}

function loadDuckDb(): typeof DuckDB {
  try {
    return createRequire(import.meta.url)('@duckdb/node-api') as typeof DuckDB
  } catch (error) {
    throw (error as NodeJS.ErrnoException).code === 'MODULE_NOT_FOUND' ? new MissingTool('tables') : error
  }
}

export async function compareParquet(pair: FilePair): Promise<void> {
  const instance = await loadDuckDb().DuckDBInstance.create(':memory:', OPTIONS)
  const db = await instance.connect()
  try {
    await withPaths(pair.regions, async paths => {
      const files = both(paths, path => sqlFiles([path]))
      await compareMetadata(db, files, pair.regions)
      const tables = both(files, file => `read_parquet(${file}, hive_partitioning = false)`)
      const columns = await db.runAndReadAll(`select * from ${tables[0]} limit 0`)
      for (const [i, name] of columns.columnNames().entries()) {
        const query = (table: string): string =>
          `select row_number() over () as row, ${sqlName(name)} as v from ${table}`
        for (const leaf of leavesOf(columns.columnType(i), name, query)) await compareLeaf(db, leaf, tables, pair)
      }
    })
  } catch (error) {
    const isFilesFault = /^(Invalid( Input)?|IO|Conversion|INTERNAL) Error/.test(errorMessage(error))
    throw isFilesFault ? new Malformed('it is not valid Parquet') : error
  } finally {
    db.closeSync()
    instance.closeSync()
  }
}

/** Page indexes lie between the data and the footer. Their size varies a little with the offsets in them. */
const MAX_INDEX_RATIO = 1.1

async function compareMetadata(db: DuckDB.DuckDBConnection, files: Both<string>, regions: Both<Region>): Promise<void> {
  const rowsOf = async (query: (file: string) => string): Promise<Both<readonly string[]>> => {
    const results = [await db.runAndReadAll(query(files[0])), await db.runAndReadAll(query(files[1]))] as const
    return both(results, result => result.getRows().map(row => row.map(value => String(value ?? '')).join(' ')))
  }
  requireSame('schema', await rowsOf(file => `select * exclude (file_name) from parquet_schema(${file})`))
  requireSame('metadata', await rowsOf(file => `select key, value from parquet_kv_metadata(${file}) order by all`))
  requireSame('rows', await rowsOf(file => `select num_rows, created_by from parquet_file_metadata(${file})`))
  const dataBytes = await rowsOf(
    file => `select sum(total_compressed_size + coalesce(bloom_filter_length, 0)) from parquet_metadata(${file})`
  )
  const others = regions.map(
    (region, i) => region.size - Number(dataBytes[i]?.[0]) - region.read(region.size - 8, 4).readUInt32LE() - 12
  )
  if (!(Math.max(...others) <= MAX_INDEX_RATIO * Math.min(...others)))
    throw new Mismatch('bytes outside its columns', others[0], others[1])
}

function* leavesOf(type: DuckDB.DuckDBType, name: string, query: Leaf['query']): Generator<Leaf> {
  const { DuckDBTypeId: ids } = loadDuckDb()
  const part = (value: string) => (table: string) => `select row, ${value} as v from (${query(table)})`
  if (type.typeId === ids.STRUCT) {
    yield { name, query: part("if(v is null, null, 'a struct')") }
    for (const field of type.entryNames)
      yield* leavesOf(type.typeForEntry(field), `${name}.${field}`, part(`(v).${sqlName(field)}`))
  } else if (type.typeId === ids.LIST || type.typeId === ids.ARRAY) {
    yield { name: `length of ${name}`, query: part('len(v)') }
    yield* leavesOf(type.valueType, name, part('unnest(v)'))
  } else if (type.typeId === ids.MAP) {
    yield { name: `keys of ${name}`, query: part('map_keys(v)') }
    yield* leavesOf(type.valueType, name, part('unnest(map_values(v))'))
  } else if (type.typeId === ids.FLOAT) yield { name, epsilon: EPSILON.single, query }
  else yield { name, epsilon: type.typeId === ids.DOUBLE ? EPSILON.double : undefined, query }
}

async function compareLeaf(
  db: DuckDB.DuckDBConnection,
  leaf: Leaf,
  tables: Both<string>,
  pair: FilePair
): Promise<void> {
  const joined = `from (${leaf.query(tables[0])}) a positional join (${leaf.query(tables[1])}) b`
  const placeOf = (row: DuckDB.DuckDBValue | undefined): string => `row ${String(row)}, ${leaf.name}`
  const { name, epsilon } = leaf
  const differs = epsilon !== undefined ? '(a.v is null) <> (b.v is null)' : 'a.v is distinct from b.v'
  // this also reads every page: a stream would end in silence at a damaged one
  const found = await db.runAndReadAll(
    `select a.row, a.v::varchar, b.v::varchar ${joined} where ${differs} or a.row is distinct from b.row limit 1`
  )
  for (const [row, a, b] of found.getRows()) throw new Mismatch(placeOf(row), String(a), String(b))
  if (epsilon === undefined) return
  const walk = async (sink: NumberSink): Promise<void> => {
    for await (const chunk of await db.stream(
      `select a.row, a.v::double, b.v::double ${joined} where a.v is not null`
    )) {
      const [a, b] = [chunk.getColumnVector(1), chunk.getColumnVector(2)]
      let i = 0
      const locate: Locate = () => ({
        place: placeOf(chunk.getColumnVector(0).getItem(i)),
        expected: String(a.getItem(i)),
        actual: String(b.getItem(i))
      })
      for (const count = chunk.rowCount; i < count; i++)
        sink.add(0, a.getItem(i) as number, b.getItem(i) as number, locate)
    }
  }
  await compareNumbers(pair, { walk, nameOf: () => name, epsilonOf: () => epsilon })
}
