import type { TSchema } from '@sinclair/typebox'
import type { ErrorObject } from 'ajv'
import { canonicalKeys, spellings } from '../data/blocks/json-file.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { isObject } from '../util/json.ts'
import { describeErrors } from '../util/schema-errors.ts'

/**
 * Normalizes body keys to the schema's spelling: ByteNite clients send both `data_source` and `dataSource`. Unknown
 * keys and user-defined maps, such as parameters, are left unchanged.
 */
export function tolerantInput(schema: TSchema, value: unknown): unknown {
  if (schema['type'] === 'array' && Array.isArray(value))
    return value.map(item => tolerantInput(schema['items'] as TSchema, item))
  const properties = schema['properties'] as Record<string, TSchema> | undefined
  if (properties === undefined || !isObject(value)) return value
  const result = respelled(value, Object.keys(properties))
  for (const [key, property] of Object.entries(properties)) {
    // Clients send null for omitted fields.
    if (result[key] === null && !takesNull(property)) delete result[key]
    else if (key in result) result[key] = tolerantInput(property, result[key])
  }
  return result
}

const takesNull = ({ anyOf = [] }: TSchema): boolean => (anyOf as TSchema[]).some(({ type }) => type === 'null')

/** @throws NS_E_USAGE if two keys normalize to the same one */
function respelled(value: Record<string, unknown>, keys: readonly string[]): Record<string, unknown> {
  try {
    // No limit on unknown fields: each is visited only once.
    return canonicalKeys(value, spellings(keys), Infinity)
  } catch (error) {
    throw new NightshiftError('NS_E_USAGE', `the body of the request is not valid: ${errorMessage(error)}`, {
      remedy: 'send each field once'
    })
  }
}

/** Describes the ignored fields that the schema does not define; empty if there are none. */
export function unknownFields(schema: TSchema, value: unknown): string {
  return describeErrors(unknownIn(schema, value, ''))
}

function unknownIn(schema: TSchema, value: unknown, path: string): ErrorObject[] {
  const properties = schema['properties'] as Record<string, TSchema> | undefined
  if (properties === undefined || schema['additionalProperties'] === true || !isObject(value)) return []
  return Object.entries(value).flatMap(([key, inner]) => {
    const known = properties[key]
    if (known !== undefined) return unknownIn(known, inner, `${path}/${key}`)
    const params = { additionalProperty: key }
    return [{ keyword: 'additionalProperties', instancePath: path, schemaPath: path, params, parentSchema: schema }]
  })
}
