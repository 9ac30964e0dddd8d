import type { TSchema } from '@sinclair/typebox'
import type { ErrorObject } from 'ajv'
import { canonicalKeys, isObject, spellings } from '../../data/blocks/json-file.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { describeErrors } from '../../util/schema-errors.ts'

/**
 * Brings a request body into the spelling of its schema: published clients write `data_source` and `dataSource`. Keys
 * that the schema does not know stay as they are, and so do maps of the user's own, such as parameters.
 */
export function tolerantInput(schema: TSchema, value: unknown): unknown {
  if (schema['type'] === 'array' && Array.isArray(value))
    return value.map(item => tolerantInput(schema['items'] as TSchema, item))
  const properties = schema['properties'] as Record<string, TSchema> | undefined
  if (properties === undefined || !isObject(value)) return value
  const result = respelled(value, Object.keys(properties))
  for (const [key, property] of Object.entries(properties)) {
    // clients send null for what they leave out
    if (result[key] === null && !takesNull(property)) delete result[key]
    else if (key in result) result[key] = tolerantInput(property, result[key])
  }
  return result
}

const takesNull = ({ anyOf = [] }: TSchema): boolean => (anyOf as TSchema[]).some(({ type }) => type === 'null')

/** @throws NS_E_USAGE when two keys are one */
function respelled(value: Record<string, unknown>, keys: readonly string[]): Record<string, unknown> {
  try {
    // unknown fields are ignored, however many: here each is read once
    return canonicalKeys(value, spellings(keys), Infinity)
  } catch (error) {
    throw new NightshiftError('NS_E_USAGE', `the body of the request is not valid: ${errorMessage(error)}`, {
      remedy: 'send each field once'
    })
  }
}

/** Fields that a request has and its schema does not, in words; empty when there is none. They are ignored. */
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
