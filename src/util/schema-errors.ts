import type { ErrorObject } from 'ajv'

const MAX_ERRORS = 20
/** Errors examined. Untrusted input can produce any number, and processing is quadratic. */
const MAX_READ = 200
const MAX_VALUE = 100

/**
 * Formats validation errors: "config.partitioner is missing; input: expected an object, got text".
 * @param errors from a validator with `allErrors` and `verbose`
 */
export function describeErrors(errors: readonly ErrorObject[] | null | undefined): string {
  const lines = [...new Set(causes((errors ?? []).slice(0, MAX_READ)).map(describe))]
  const more = lines.length - MAX_ERRORS
  return lines.slice(0, MAX_ERRORS).join('; ') + (more > 0 ? '; and more' : '')
}

/** The first field that is wrong, such as `inUse.cpu`. */
export function wrongField(errors: readonly ErrorObject[] | null | undefined): string {
  const [first] = causes(errors ?? [])
  return first === undefined ? '' : fieldOf(first)
}

/**
 * A union reports errors for every branch. Keeps those of the one branch whose type matches, or else only the union's
 * own error.
 */
function causes(errors: readonly ErrorObject[]): ErrorObject[] {
  const dropped = new Set<ErrorObject>()
  for (const choice of errors) {
    if (choice.keyword !== 'anyOf' && choice.keyword !== 'oneOf') continue
    const branchOf = (error: ErrorObject): string | undefined =>
      error.schemaPath.startsWith(`${choice.schemaPath}/`)
        ? error.schemaPath.slice(choice.schemaPath.length + 1).split('/', 1)[0]
        : undefined
    const others = new Set(
      errors
        .filter(error => error.instancePath === choice.instancePath && BRANCH_MISMATCH.has(error.keyword))
        .map(branchOf)
    )
    const fitting = new Set(errors.map(branchOf).filter(branch => branch !== undefined && !others.has(branch)))
    if (fitting.size === 1) dropped.add(choice)
    for (const error of errors) {
      const branch = branchOf(error)
      if (branch !== undefined && (fitting.size !== 1 || !fitting.has(branch))) dropped.add(error)
    }
  }
  return errors.filter(error => !dropped.has(error))
}

const BRANCH_MISMATCH = new Set(['type', 'const', 'enum', 'required'])

function describe(error: ErrorObject): string {
  const field = fieldOf(error)
  if (error.keyword === 'required') return `${field} is missing`
  if (error.keyword === 'additionalProperties' || error.keyword === 'unevaluatedProperties')
    return `there is no field "${field}"${suggestion(error)}`
  const got = error.data === undefined ? '' : `, got ${valueText(error)}`
  return `${field === '' ? '' : `${field}: `}${requirement(error)}${got}`
}

/** Converts `/source/0/path` to `source[0].path`. */
function fieldOf({ instancePath, params }: ErrorObject): string {
  const missing: unknown = params['missingProperty'] ?? params['additionalProperty'] ?? params['unevaluatedProperty']
  const steps = instancePath.split('/').slice(1)
  return [...steps, ...(typeof missing === 'string' ? [missing] : [])]
    .map(step => step.replaceAll('~1', '/').replaceAll('~0', '~'))
    .reduce((path, step) => (/^\d+$/.test(step) ? `${path}[${step}]` : path === '' ? step : `${path}.${step}`), '')
}

const TYPES: Readonly<Record<string, string>> = {
  string: 'text',
  object: 'an object',
  array: 'a list',
  number: 'a number',
  integer: 'a whole number',
  boolean: 'true or false',
  null: 'null'
}

function requirement({ keyword, params, schema, parentSchema, message }: ErrorObject): string {
  const limit = String(params['limit'])
  switch (keyword) {
    case 'type':
      return `expected ${orList([params['type']].flat().map(type => TYPES[String(type)] ?? String(type)))}`
    case 'enum':
    case 'const':
    case 'anyOf':
    case 'oneOf':
      return `expected ${orList(alternativesOf(keyword, schema))}`
    case 'minimum':
    case 'formatMinimum':
      return `must be at least ${limit}`
    case 'maximum':
    case 'formatMaximum':
      return `must be at most ${limit}`
    case 'exclusiveMinimum':
      return `must be more than ${limit}`
    case 'exclusiveMaximum':
      return `must be less than ${limit}`
    case 'minLength':
    case 'maxLength':
      return `must have at ${keyword === 'minLength' ? 'least' : 'most'} ${limit} characters`
    case 'minItems':
    case 'maxItems':
    case 'minProperties':
    case 'maxProperties':
      return `must have at ${keyword.startsWith('min') ? 'least' : 'most'} ${limit} entries`
    case 'uniqueItems':
      return 'must not have an entry twice'
    case 'multipleOf':
      return `must be a multiple of ${String(params['multipleOf'])}`
    case 'format':
      return `must be a valid ${String(schema)}`
    case 'pattern': {
      const [example] = (parentSchema as { examples?: readonly string[] }).examples ?? []
      return example === undefined ? `must match ${String(schema)}` : `must look like ${example}`
    }
    default:
      return message ?? `does not fulfil "${keyword}"`
  }
}

type Branch = Partial<{ const: unknown; type: string; required: readonly string[]; pattern: string }>

/** Describes the alternatives of an enum or union. */
function alternativesOf(keyword: string, schema: unknown): readonly string[] {
  if (keyword === 'const') return [JSON.stringify(schema)]
  return (schema as readonly unknown[]).map(branch => {
    if (keyword === 'enum' || typeof branch !== 'object' || branch === null) return JSON.stringify(branch)
    const { const: value, type, required, pattern } = branch as Branch
    if (value !== undefined) return JSON.stringify(value)
    if (required !== undefined && type === undefined) return `only ${required.join(' and ')}`
    return `${TYPES[String(type)] ?? 'another form'}${pattern === undefined ? '' : ` that matches ${pattern}`}`
  })
}

function orList(texts: readonly string[]): string {
  const few = [...new Set(texts)].slice(0, 50)
  return few.length < 2 ? few.join('') : `${few.slice(0, -1).join(', ')} or ${few.at(-1) ?? ''}`
}

function valueText({ keyword, data }: ErrorObject): string {
  if (keyword === 'type' && typeof data === 'object')
    return data === null ? 'null' : Array.isArray(data) ? 'a list' : 'an object'
  const text = JSON.stringify(data)
  const short = text.length > MAX_VALUE ? `${text.slice(0, MAX_VALUE)}…` : text
  return keyword === 'type' && typeof data === 'string' ? `the text ${short}` : short
}

/** Suggests the closest known field for an unknown one. */
function suggestion({ parentSchema, params }: ErrorObject): string {
  const given = String(params['additionalProperty'] ?? params['unevaluatedProperty'])
  const known = Object.keys((parentSchema as { properties?: object }).properties ?? {})
  const [nearest] = known
    .map(name => ({ name, distance: editDistance(given.toLowerCase(), name.toLowerCase()) }))
    .filter(({ name, distance }) => distance <= Math.max(1, Math.floor(name.length / 3)))
    .sort((a, b) => a.distance - b.distance)
  if (nearest !== undefined) return `, did you mean "${nearest.name}"?`
  return known.length === 0 || known.length > 20 ? '' : ` (there is ${known.join(', ')})`
}

/** Levenshtein distance. */
function editDistance(a: string, b: string): number {
  // Too different in length to be a typo.
  if (Math.abs(a.length - b.length) > 10) return Infinity
  let row = Array.from({ length: b.length + 1 }, (_, j) => j)
  for (let i = 1; i <= a.length; i++) {
    const next = [i]
    for (let j = 1; j <= b.length; j++)
      next.push(
        Math.min((next[j - 1] ?? 0) + 1, (row[j] ?? 0) + 1, (row[j - 1] ?? 0) + (a[i - 1] === b[j - 1] ? 0 : 1))
      )
    row = next
  }
  return row[b.length] ?? 0
}
