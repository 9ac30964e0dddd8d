import { closeSync, existsSync, readdirSync, statSync } from 'node:fs'
import { createContext, Script } from 'node:vm'
import { Ajv, type Options, type ValidateFunction } from 'ajv'
import formats from 'ajv-formats'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { errorMessage } from '../../model/errors.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { isTooDeep, MAX_JSON_DEPTH } from '../../util/json-memory.ts'
import { describeErrors } from '../../util/schema-errors.ts'

// Validates in a child process because schemas are untrusted (ReDoS). A worker thread is not enough: one large
// allocation past its memory limit crashes the whole node.

/** Parameters to check, as JSON text. */
export interface ParamsCheckRequest {
  readonly schema: string
  readonly params: string
  /** maximum length of the returned parameters */
  readonly maxChars: number
}

/** The parameters with defaults applied, or an error message. */
export type ParamsCheckResponse =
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

/** Error messages quote names and values whose length the schema controls. */
const MAX_ERROR_CHARS = 20_000

/** Compiled schemas, because compiling takes milliseconds. */
const compiled = new BoundedMap<string, ValidateFunction>(64)

function handleRequest({ schema, params, maxChars }: ParamsCheckRequest): ParamsCheckResponse {
  try {
    const validate = compiled.get(schema) ?? compile(JSON.parse(schema) as Record<string, unknown>)
    compiled.set(schema, validate)
    const effective: unknown = JSON.parse(params)
    if (!validate(effective)) return { paramsProblem: describeErrors(validate.errors).slice(0, MAX_ERROR_CHARS) }
    // defaults can nest recursively
    if (isTooDeep(effective)) return { schemaProblem: `its defaults make more than ${MAX_JSON_DEPTH} levels` }
    const text = JSON.stringify(effective)
    if (text.length > maxChars) return { schemaProblem: `its defaults make ${text.length} bytes of parameters` }
    return { params: text }
  } catch (error) {
    return { schemaProblem: errorMessage(error).slice(0, MAX_ERROR_CHARS) }
  }
}

/** Drops `$async`: validation would pass immediately, then crash this process during another user's request. */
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

/** Backstop for an orphaned process; the node's own timeout is much shorter. */
const TIMEOUT_MS = 30_000
const call = new Script('work()')
const context = createContext()

// Close database files inherited from the node, which would pin disk space after deletion.
for (const fd of existsSync('/dev/fd') ? readdirSync('/dev/fd') : [])
  if (statSync(`/dev/fd/${fd}`, { throwIfNoEntry: false })?.isFile() === true) closeSync(Number(fd))

process.on('message', (request: ParamsCheckRequest) => {
  context['work'] = () => handleRequest(request)
  process.send?.(call.runInContext(context, { timeout: TIMEOUT_MS }))
})
process.send?.('ready')
