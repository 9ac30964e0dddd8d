import type { TSchema } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { SCHEMAS } from '../../src/kernel/schemas/index.ts'
import { openLevel } from '../../src/storage/leveldb.ts'
import { storedEntries } from '../../src/storage/stamps.ts'

/** The records of a database that is not in use. */
export async function readRecords(dir: string): Promise<Map<string, string>> {
  const level = await openLevel(dir)
  try {
    const records = new Map<string, string>()
    for await (const [key, value] of storedEntries(level)) records.set(key, value)
    return records
  } finally {
    await level.close()
  }
}

/** Where records differ from their schemas, once for each field. */
export function schemaViolations(records: ReadonlyMap<string, string>): string[] {
  const found = new Set<string>()
  for (const [key, text] of records) {
    const [name = ''] = key.split('/')
    const schema = (SCHEMAS as Record<string, TSchema>)[name]
    if (schema !== undefined)
      for (const { path, message } of Value.Errors(schema, JSON.parse(text))) found.add(`${name}${path}: ${message}`)
    else if (name !== 'ledger') found.add(`${name}: no schema`)
  }
  return [...found]
}

/** A line for each field and enum value in the schemas, such as `job.receipt?.size number`. */
export function storedFields(): string[] {
  return [...new Set(Object.entries(SCHEMAS).flatMap(([name, schema]) => fieldsOf(name, schema)))].sort()
}

function fieldsOf(path: string, schema: TSchema): string[] {
  const { anyOf, properties = {}, required = [], patternProperties = {}, items = [] } = schema as TSchema & JsonSchema
  if (anyOf !== undefined) return anyOf.flatMap(option => fieldsOf(path, option))
  return [
    `${path} ${JSON.stringify(schema.const) ?? schema.type ?? 'opaque'}`,
    ...Object.entries(properties).flatMap(([name, field]) =>
      fieldsOf(`${path}.${name}${required.includes(name) ? '' : '?'}`, field)
    ),
    ...[items, ...Object.values(patternProperties)].flat().flatMap((item, i) => fieldsOf(`${path}.${i}`, item))
  ]
}

interface JsonSchema {
  readonly anyOf?: TSchema[]
  readonly properties?: Record<string, TSchema>
  readonly patternProperties?: Record<string, TSchema>
  readonly required?: string[]
  readonly items?: TSchema | TSchema[]
}
