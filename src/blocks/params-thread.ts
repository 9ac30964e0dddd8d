import { parentPort } from 'node:worker_threads'
import { Ajv, type Options, type ValidateFunction } from 'ajv'
import formats from 'ajv-formats'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { errorMessage } from '../model/errors.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import { isTooDeep, MOST_LEVELS } from '../util/json-memory.ts'
import { describeErrors } from '../util/schema-errors.ts'

// This runs in its own thread, because a schema is an app's: one pattern in it can take years.

/** Parameters to check, as JSON text. */
export interface Question {
  readonly schema: string
  readonly params: string
}

/** The parameters with defaults filled in, or what is wrong in words. */
export type ParamsAnswer =
  | { readonly params: string }
  | { readonly schemaProblem: string }
  | { readonly paramsProblem: string }

const OPTIONS: Options = {
  allErrors: true,
  useDefaults: true,
  strict: false,
  verbose: true,
  validateFormats: true,
  logger: false
}

/** Compiled schemas, because compiling takes milliseconds. */
const compiled = new BoundedMap<string, ValidateFunction>(64)

function answer({ schema, params }: Question): ParamsAnswer {
  try {
    const validate = compiled.get(schema) ?? compile(JSON.parse(schema) as Record<string, unknown>)
    compiled.set(schema, validate)
    const effective: unknown = JSON.parse(params)
    if (!validate(effective)) return { paramsProblem: describeErrors(validate.errors) }
    // a default can have a default within it, and so on
    if (isTooDeep(effective)) return { schemaProblem: `its defaults make more than ${MOST_LEVELS} levels` }
    return { params: JSON.stringify(effective) }
  } catch (error) {
    return { schemaProblem: errorMessage(error) }
  }
}

/** With `$async` a check would pass at once, and end this thread later, when it has the question of another user. */
function compile({ $async: _, ...schema }: Readonly<Record<string, unknown>>): ValidateFunction {
  const { $schema } = schema
  const ajv = typeof $schema === 'string' && /2019-09|2020-12/.test($schema) ? new Ajv2020(OPTIONS) : new Ajv(OPTIONS)
  formats.default(ajv)
  // Other drafts and dialects are read as draft-07, which does not need their meta-schema.
  return ajv.compile(isReadable($schema) ? schema : { ...schema, $schema: undefined })
}

function isReadable($schema: unknown): boolean {
  return $schema === undefined || (typeof $schema === 'string' && /draft-07|2020-12/.test($schema))
}

parentPort?.on('message', (question: Question) => parentPort?.postMessage(answer(question)))
parentPort?.postMessage('ready')
