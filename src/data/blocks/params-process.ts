import { closeSync, existsSync, readdirSync, statSync } from 'node:fs'
import { createContext, Script } from 'node:vm'
import { Ajv, type Options, type ValidateFunction } from 'ajv'
import formats from 'ajv-formats'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { errorMessage } from '../../model/errors.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { isTooDeep, MOST_LEVELS } from '../../util/json-memory.ts'
import { describeErrors } from '../../util/schema-errors.ts'

// This runs in its own process, because a schema is an app's: one pattern in it can take years. A thread would not do:
// one that passes its limit of memory with a large piece takes the whole node with it.

/** Parameters to check, as JSON text. */
export interface Question {
  readonly schema: string
  readonly params: string
  /** longest parameters in the answer, characters */
  readonly mostChars: number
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

/** What is wrong is told with names and values, which a schema can make as long as it likes. */
const PROBLEM_CHARS = 20_000

/** Compiled schemas, because compiling takes milliseconds. */
const compiled = new BoundedMap<string, ValidateFunction>(64)

function answer({ schema, params, mostChars }: Question): ParamsAnswer {
  try {
    const validate = compiled.get(schema) ?? compile(JSON.parse(schema) as Record<string, unknown>)
    compiled.set(schema, validate)
    const effective: unknown = JSON.parse(params)
    if (!validate(effective)) return { paramsProblem: describeErrors(validate.errors).slice(0, PROBLEM_CHARS) }
    // a default can have a default within it, and so on
    if (isTooDeep(effective)) return { schemaProblem: `its defaults make more than ${MOST_LEVELS} levels` }
    const text = JSON.stringify(effective)
    if (text.length > mostChars) return { schemaProblem: `its defaults make ${text.length} bytes of parameters` }
    return { params: text }
  } catch (error) {
    return { schemaProblem: errorMessage(error).slice(0, PROBLEM_CHARS) }
  }
}

/** With `$async` a check would pass at once, and end this process later, when it has the question of another user. */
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

/** The node ends a check long before this, unless it was killed meanwhile. Milliseconds. */
const LONGEST_MS = 30_000
const call = new Script('work()')
const context = createContext()

// the database of a node leaves its files open here, and their space would stay taken after their removal
for (const fd of existsSync('/dev/fd') ? readdirSync('/dev/fd') : [])
  if (statSync(`/dev/fd/${fd}`, { throwIfNoEntry: false })?.isFile() === true) closeSync(Number(fd))

process.on('message', (question: Question) => {
  context['work'] = () => answer(question)
  process.send?.(call.runInContext(context, { timeout: LONGEST_MS }))
})
process.send?.('ready')
