import { delimiterOf, extensionOf } from '../../input/file-names.ts'
import { warn } from '../program.ts'
import { openJsonCells } from './open-text.ts'
import { warnOfDurations } from './parquet/metadata.ts'
import { copyParquet, warnOfNestedZones, zonedValue } from './parquet/write.ts'
import { tableFormatOf } from './session.ts'
import { cellText, type SqlColumn, copyOptions, schemaOf, type Table } from './table.ts'
import { type Duckdb, scratchFile } from './database.ts'
import { sqlMatches, sqlName, sqlText } from './sql.ts'

// Writes a table in the format of the output's name. Text gets a type only if every value of its column survives that.

const { raw } = String

/** @param source one of the files that were read */
export async function writeTable(db: Duckdb, given: Table, target: string, source: string): Promise<void> {
  const table = given.format === 'parquet' ? await withActualTypes(db, given) : given
  const own = table.format === 'json-cells' ? 'jsonl' : table.format
  const format = tableFormatOf(target) ?? own
  const copy = async (rows: string, as: Table, path = target): Promise<void> => {
    await db.query(`copy (${rows}) to ${sqlText(path)} (${copyOptions(as)})`)
  }
  const isFromTsv = extensionOf(target) === '.csv' && delimiterOf(source) !== undefined
  const delimiter = delimiterOf(target) ?? (isFromTsv ? ',' : (table.delimiter ?? ','))
  if (format === 'parquet' && own === 'parquet') return await copyParquet(db, table, target)
  if (format === 'jsonl' && table.format === 'jsonl')
    return await copy(`select ${checkedRow(db, table)} from ${table.from}`, table)
  if (format === table.format) return await copy(`from ${table.from}`, { ...table, delimiter })
  if (table.format === 'jsonl') {
    const path = scratchFile()
    await copy(`from ${table.from}`, table, path)
    return await writeTable(db, (await openJsonCells([{ name: 'the result', path }], {})) as Table, target, source)
  }
  warnOfDurations(table.metadata)
  const needsTypes = table.format === 'csv' || format === 'parquet'
  if (needsTypes) await db.query(`create table nightshift_result as from ${table.from}`)
  const from = needsTypes ? 'nightshift_result' : table.from
  const values: string[] = []
  const convert = { csv: csvValue, jsonl: jsonValue, parquet: parquetValue }[format]
  for (const column of table.columns) {
    warnOfNestedZones(column)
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
  const objects = `(select '{' || concat_ws(',', ${values.join(', ')}) || '}' as row from ${from})`
  const rows = format === 'jsonl' ? `${checkedRow(db, table)} from ${objects}` : `${values.join(', ')} from ${from}`
  await copy(`select ${rows}`, { ...table, format, delimiter })
}

const STRING_OR_NON_FINITE = /"[^"\\]*(?:\\.[^"\\]*)*"|-?(?:NaN|Infinity)/g

/** SQL for `row` with NaN and Infinity quoted, as JSON has no such numbers. The app's own JSON stays as it wrote it. */
function checkedRow(db: Duckdb, { format }: Table): string {
  const isOwn = format.startsWith('json')
  const outcome = isOwn ? 'stay as the app wrote them, and strict parsers refuse them' : 'are written as strings'
  let hasWarned = false
  const quote = (token: string): string => {
    if (token.startsWith('"')) return token
    if (!hasWarned) warn(`JSON has no NaN or Infinity; such numbers ${outcome}`)
    hasWarned = true
    return isOwn ? token : `"${token}"`
  }
  const quoted = db.call(text => text.replaceAll(STRING_OR_NON_FINITE, quote), 'row')
  return `case when contains(row, 'NaN') or contains(row, 'Infinity') then ${quoted} else row end`
}

/** A sum has another type than its terms. */
async function withActualTypes(db: Duckdb, table: Table): Promise<Table> {
  const actual = await schemaOf(db, table.from)
  const columns = table.columns.map((column, i) => {
    const type = actual[i]?.type ?? column.type
    return type === column.type ? column : { ...column, type, stored: undefined }
  })
  return { ...table, columns }
}

const csvValue = ({ format }: Table, column: SqlColumn): Promise<string> =>
  Promise.resolve(format === 'json-cells' ? cellText(column.sql) : zonedValue(column))

async function jsonValue(table: Table, column: SqlColumn, db: Duckdb): Promise<string> {
  const { sql, type } = column
  if (table.format === 'json-cells') return sql
  // to_json would round a decimal to a double
  if (type.startsWith('DECIMAL') && type.endsWith(')')) return raw`regexp_replace(${sql}::varchar, '^(-?)\.', '\10.')`
  const isLiteral = table.format === 'csv' && /BIGINT|DECIMAL|DOUBLE|BOOLEAN/.test(await losslessType(table, sql, db))
  return isLiteral ? `nullif(${sql}, '')` : `to_json(${zonedValue(column)})::varchar`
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
    const isExact = async (): Promise<boolean> =>
      (await db.value(`select bool_and(len(${rounded}) = 0) from ${table.from}`)) === true
    if (isStorable(JSON.parse(structure)) && (await isExact())) {
      if (/(?<=[:[])"JSON"/.test(structure))
        warn(`some values nested in "${name}" have several types or none; they are stored as JSON text`)
      // the structure fits all values, so this differs from the strict form only in making missing keys null
      return `json_transform(${sql}, ${sqlText(signed)})`
    }
  }
  warn(`no Parquet type holds all values of "${name}" exactly; they are stored as JSON text`)
  return `${sql}::json`
}

/** A struct needs a field, and its fields need names that differ in more than case. */
function isStorable(structure: unknown): boolean {
  if (typeof structure !== 'object' || structure === null) return true
  const names = Object.keys(structure).map(name => name.toLowerCase())
  const hasNames = names.length > 0 && !names.includes('') && new Set(names).size === names.length
  return hasNames && Object.values(structure).every(isStorable)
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
