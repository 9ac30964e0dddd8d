import { delimiterOf, extensionOf } from '../../input/file-names.ts'
import { warn } from '../program.ts'
import { type Duckdb, scratchFile, sqlMatches, sqlName, sqlText } from './database.ts'
import { schemaOf } from './open-parquet.ts'
import { openJsonCells } from './open-text.ts'
import { tableFormatOf } from './session.ts'
import { cellText, type SqlColumn, copyOptions, type Table } from './table.ts'

// Writes a table in the format of the output's name. Text gets a type only if every value of its column survives that.

const { raw } = String

/** @param source one of the files that were read */
export async function writeTable(db: Duckdb, table: Table, target: string, source: string): Promise<void> {
  const own = table.format === 'json-cells' ? 'jsonl' : table.format
  const format = tableFormatOf(target) ?? own
  const copy = async (rows: string, as: Table, path = target): Promise<void> => {
    await db.query(`copy (${rows}) to ${sqlText(path)} (${copyOptions(as)})`)
  }
  const isFromTsv = extensionOf(target) === '.csv' && delimiterOf(source) !== undefined
  const delimiter = delimiterOf(target) ?? (isFromTsv ? ',' : (table.delimiter ?? ','))
  if (format === table.format) return await copy(`from ${table.from}`, { ...table, delimiter })
  if (table.format === 'jsonl') {
    const path = scratchFile()
    await copy(`from ${table.from}`, table, path)
    return await writeTable(db, (await openJsonCells([{ name: 'the result', path }], {})) as Table, target, source)
  }
  const needsTypes = table.format === 'csv' || format === 'parquet'
  if (needsTypes) await db.query(`create table nightshift_result as from ${table.from}`)
  const from = needsTypes ? 'nightshift_result' : table.from
  const values: string[] = []
  const convert = { csv: csvValue, jsonl: jsonValue, parquet: parquetValue }[format]
  for (const column of table.format === 'parquet' ? await schemaOf(db, from) : table.columns) {
    const value = await convert({ ...table, from }, column, db)
    const isRenamed = column.sql !== sqlName(column.name) && format !== 'csv' && format !== own
    if (isRenamed) warn(`the column "${column.name}" is written as ${column.sql}, since names must be distinct`)
    const name = isRenamed ? column.sql.slice(1, -1).replaceAll('""', '"') : column.name
    values.push(
      format === 'jsonl'
        ? `${sqlText(`${JSON.stringify(name)}:`)} || coalesce(${value}, 'null')`
        : `${value} as ${column.sql}`
    )
  }
  const row = format === 'jsonl' ? `'{' || concat_ws(',', ${values.join(', ')}) || '}'` : values.join(', ')
  await copy(`select ${row} from ${from}`, { ...table, format, delimiter })
}

const csvValue = ({ format }: Table, { sql }: SqlColumn): Promise<string> =>
  Promise.resolve(format === 'json-cells' ? cellText(sql) : sql)

async function jsonValue(table: Table, { sql, type }: SqlColumn, db: Duckdb): Promise<string> {
  if (table.format === 'json-cells') return sql
  // to_json would round a decimal to a double
  if (type.startsWith('DECIMAL') && type.endsWith(')')) return raw`regexp_replace(${sql}::varchar, '^(-?)\.', '\10.')`
  const isLiteral = table.format === 'csv' && /BIGINT|DECIMAL|DOUBLE|BOOLEAN/.test(await losslessType(table, sql, db))
  return isLiteral ? `nullif(${sql}, '')` : `to_json(${sql})::varchar`
}

async function parquetValue(table: Table, { name, sql }: SqlColumn, db: Duckdb): Promise<string> {
  const type = await losslessType(table, sql, db)
  if (type !== 'VARCHAR') return `nullif(${sql}, '')::${type}`
  if (table.format === 'csv') return sql
  const [[hasOthers, isNested] = []] = await db.query(
    `select bool_or(${sql}[1] <> '"'), bool_and(${sql}[1] in ('[', '{')) from ${table.from}`
  )
  if (hasOthers !== true) return cellText(sql)
  if (isNested === true) {
    const structure = String(await db.value(`select json_group_structure(${sql}::json) from ${table.from}`))
    const signed = structure.replaceAll(/(?<=[:[])"(UBIGINT|HUGEINT)"/g, '"BIGINT"')
    const numbers = raw`regexp_extract_all(${sql}, '[\[:,](-?[\d.]{16,})', 1)`
    const asType = structure.includes('"DOUBLE"') ? 'double' : 'bigint'
    const rounded = `list_filter(${numbers}, lambda n: try_cast(n as ${asType})::varchar is distinct from n)`
    if (
      !structure.includes('{}') &&
      (await db.value(`select bool_and(len(${rounded}) = 0) from ${table.from}`)) === true
    )
      return `json_transform_strict(${sql}, ${sqlText(signed)})`
  }
  warn(`no Parquet type holds all values of "${name}" exactly; they are stored as JSON text`)
  return `${sql}::json`
}

const NUMBER = raw`-?(?:0|[1-9]\d*)(?:\.\d+)?`

/** The type that holds every value of a text column exactly. */
async function losslessType({ format, from, delimiter }: Table, sql: string, db: Duckdb): Promise<string> {
  const survives = (type: string): string => `try_cast(v as ${type})::varchar is not distinct from v`
  const values = `(select ${sql} as v from ${from} where ${sql} <> '')`
  const all = async (condition: string): Promise<boolean> =>
    (await db.value(`select 1 from ${values} where not (${condition}) limit 1`)) === undefined
  if (await all('false')) return 'VARCHAR'
  for (const type of ['BIGINT', 'BOOLEAN', 'DATE', 'TIMESTAMP']) if (await all(survives(type))) return type
  if (!(await all(sqlMatches('v', raw`${NUMBER}(?:[eE][+-]?\d{1,3})?`)))) return 'VARCHAR'
  if (delimiter === ';' && (await all(sqlMatches('v', raw`-?(?:\d+|[1-9]\d{0,2}\.\d{3})`)))) return 'VARCHAR'
  const isJson = format === 'json-cells'
  // in CSV, 1.10 beside 1.1 may be a version, and 12e3 or a 20-digit integer an id
  const isShort = `strlen(v) <= 15 and not regexp_matches(v, '${isJson ? '[eE].?[0-9]{3}' : '[eE]|[.].+0$'}')`
  if (await all(`${survives('DOUBLE')} or (${isShort})`)) return 'DOUBLE'
  if (!(await all(sqlMatches('v', NUMBER)))) return 'VARCHAR'
  const [whole, fraction] = [1, 2].map(part => `strlen(split_part(v, '.', ${part}))`)
  const [row = []] = await db.query(`select max(${whole}), min(${fraction}), max(${fraction}) from ${values}`)
  const [digits = 0, minScale = 0, scale = 0] = row.map(Number)
  const isDecimal = digits + scale <= 38 && (isJson || (scale > 0 && minScale === scale))
  return isDecimal ? `DECIMAL(${Math.max(18, digits + scale)}, ${scale})` : 'VARCHAR'
}
