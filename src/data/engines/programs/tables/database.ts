import { rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type * as DuckDB from '@duckdb/node-api'
import { ReportedFailure } from '../program.ts'

// an import would scan every file of this CommonJS package for exports, which doubles the start-up time
const { DuckDBInstance, DuckDBScalarFunction, VARCHAR } = createRequire(import.meta.url)(
  '@duckdb/node-api'
) as typeof DuckDB

/**
 * DuckDB keeps what it has read until it reaches its limit, and spills to disk above it. Where that is not enough, as
 * with very long rows, the engine starts again with `max`.
 */
export const DUCKDB_MEMORY_MB = { scan: 64, group: 128, sort: 256, manyKeys: 600, max: 1000 }
/** Results that a function remembers: dates and categories repeat. */
const MAX_CACHED_VALUES = 10_000
const MAX_CACHED_CHARS = 64

const scratchFiles: string[] = []

export function scratchFile(): string {
  const path = join(tmpdir(), `table-${scratchFiles.length}`)
  scratchFiles.push(path)
  return path
}

const UNSUPPORTED_PARQUET = /Unsupported compression codec|Unsupported page encoding|BYTE_STREAM_SPLIT|MAP_KEY_VALUE/
const REWRITE_PARQUET =
  'DuckDB lacks this feature of Parquet; write the file again with pyarrow: python3 -c ' +
  '"import sys, pyarrow.parquet as p; p.write_table(p.read_table(sys.argv[1]), sys.argv[2])" OLD NEW'

/** DuckDB's explanation, without its advice about options that users cannot set here. */
export class QueryFailure extends ReportedFailure {
  /** whether its parsers rejected a file; the internal error is how invalid UTF-8 shows in some queries */
  readonly isSyntax: boolean
  readonly isOutOfMemory: boolean

  constructor({ message }: Error) {
    const [cause = ''] = message.split(/\n\s*(?:Possible|Potential) (?:solutions?|fix(?:es)?)|\n\s*LINE \d/i)
    const dirs = [process.env['SOURCE_DIR'], process.env['TASK_RESULTS_DIR']].filter(dir => dir !== undefined)
    const text = dirs.reduce((rest, dir) => rest.replaceAll(`${dir}/`, ''), cause)
    const isOutOfMemory = message.startsWith('Out of Memory')
    super(
      text
        .replace(/^[A-Z][\w ]*Error: /, '')
        .replaceAll(/\s+/g, ' ')
        .trim()
        .slice(0, 600),
      text.includes('has different values')
        ? 'say how they become one value with "combine": sum, min, max, first or last'
        : isOutOfMemory
          ? 'the table needs too much memory: divide it among several jobs'
          : UNSUPPORTED_PARQUET.test(text)
            ? REWRITE_PARQUET
            : 'correct the table or the parameter'
    )
    this.isOutOfMemory = isOutOfMemory
    this.isSyntax = /CSV|Malformed JSON|state machine|Invalid unicode|INTERNAL Error/.test(message)
  }
}

/** Runs `work`, and again from its start if it needs more memory. */
export async function withDatabase<T>(memoryMB: number, work: (db: Duckdb) => Promise<T>): Promise<T> {
  const db = await Duckdb.open(memoryMB)
  try {
    return await work(db)
  } catch (error) {
    if (!(error instanceof QueryFailure && error.isOutOfMemory) || memoryMB === DUCKDB_MEMORY_MB.max) throw error
  } finally {
    db.close()
  }
  // the first attempt's files would count against the disk limit
  for (const path of scratchFiles.splice(0)) rmSync(path, { recursive: true, force: true })
  return await withDatabase(DUCKDB_MEMORY_MB.max, work)
}

export class Duckdb {
  readonly #instance: DuckDB.DuckDBInstance
  readonly #connection: DuckDB.DuckDBConnection
  #functions = 0
  #memoryMB: number

  private constructor(instance: DuckDB.DuckDBInstance, connection: DuckDB.DuckDBConnection, memoryMB: number) {
    this.#memoryMB = memoryMB
    this.#instance = instance
    this.#connection = connection
  }

  static async open(memoryMB: number): Promise<Duckdb> {
    const instance = await DuckDBInstance.create(':memory:', {
      // with several threads, rows would not be numbered and written in the order of their files
      threads: '1',
      // all extensions that the engines use are built in
      autoinstall_known_extensions: 'false',
      autoload_known_extensions: 'false',
      // the system caches files anyway, and this cache would grow with the input
      enable_external_file_cache: 'false',
      memory_limit: `${memoryMB}MB`,
      temp_directory: scratchFile()
    })
    return new Duckdb(instance, await instance.connect(), memoryMB)
  }

  close(): void {
    this.#connection.closeSync()
    this.#instance.closeSync()
  }

  async query(sql: string): Promise<readonly (readonly unknown[])[]> {
    try {
      return (await this.#connection.runAndReadAll(sql)).getRowsJson()
    } catch (error) {
      throw new QueryFailure(error as Error)
    }
  }

  async raiseMemoryLimit(memoryMB: number): Promise<void> {
    this.#memoryMB = Math.max(this.#memoryMB, memoryMB)
    await this.query(`set memory_limit = '${this.#memoryMB}MB'`)
  }

  async value(sql: string): Promise<unknown> {
    return (await this.query(sql))[0]?.[0]
  }

  /** SQL that applies a JavaScript function to a text. NULL stays NULL. */
  call(map: (text: string) => string | undefined, value: string): string {
    const name = `nightshift_function_${this.#functions++}`
    const cache = new Map<string, string | undefined>()
    const cached = (text: string): string | undefined => {
      const result = cache.get(text) ?? map(text)
      if (cache.size < MAX_CACHED_VALUES && text.length <= MAX_CACHED_CHARS) cache.set(text, result)
      return result
    }
    this.#connection.registerScalarFunction(
      DuckDBScalarFunction.create({
        name,
        returnType: VARCHAR,
        parameterTypes: [VARCHAR],
        specialHandling: true,
        mainFunction: (_info, input, output) => {
          for (const [row, text] of input.getColumnValues(0).entries())
            output.setItem(row, typeof text === 'string' ? (cached(text) ?? null) : null)
          output.flush()
        }
      })
    )
    return `${name}(${value})`
  }

  /** Visits every distinct value of an expression, in bounded memory. */
  async visit(value: string, from: string, visitor: (text: string) => void): Promise<void> {
    const seen = this.call(text => {
      visitor(text)
      return ''
    }, 'v')
    await this.query(`select count(${seen}) from (select distinct ${value} as v from ${from})`)
  }
}
