import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { Limiter } from '../../util/limits/limiter.ts'
import { createSemaphore } from '../../util/limits/semaphore.ts'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { Watchdog } from '../../util/deadline.ts'
import { spawnCachedProgram } from '../../util/program-files.ts'
import type { ParamsCheckResponse, ParamsCheckRequest } from './params-process.ts'

type Schema = Readonly<Record<string, unknown>>

/** A block or a built-in engine. */
interface ParamsOwner {
  readonly name: string
  readonly paramsSchema?: Schema | undefined
}

/**
 * Validates parameters against the JSON Schema of a block or engine, draft-07 or 2020-12.
 *
 * @param user who asks, where there are several
 * @returns the parameters with defaults filled in; the argument does not change
 * @throws NS_E_PARAMS_INVALID with every error and its JSON pointer
 * @throws NS_E_BLOCK_INVALID when the schema itself is invalid, or takes too much time or memory
 */
export async function validateParams(owner: ParamsOwner, params: Schema, user = ''): Promise<Record<string, unknown>> {
  const text = paramsText(owner.name, params)
  if (owner.paramsSchema === undefined) return JSON.parse(text) as Record<string, unknown>
  const response = await runValidation(owner.paramsSchema, text, `schema.json of ${owner.name}`, user)
  if ('params' in response) return JSON.parse(response.params) as Record<string, unknown>
  throw new NightshiftError(
    'NS_E_PARAMS_INVALID',
    `the parameters of ${owner.name} are not valid: ${response.paramsProblem}`,
    {
      remedy:
        'correct them with --param or in the template; ' +
        'for an app or engine of your own, you can also change its schema.json and push it again with --force'
    }
  )
}

/**
 * Validates a parameter schema and its defaults.
 * @param where used in errors
 * @param user the requester, for fair queuing
 * @throws NS_E_BLOCK_INVALID if it is invalid, exceeds 256 KiB, or takes too much time or memory
 */
export async function checkSchema(schema: Schema, where: string, user = ''): Promise<void> {
  await runValidation(schema, '{}', where, user)
}

function paramsText(name: string, params: Schema): string {
  const text = JSON.stringify(params)
  if (text.length <= LIMITS.paramsChars) return text
  throw new NightshiftError(
    'NS_E_PARAMS_INVALID',
    `the parameters of ${name} have ${text.length} bytes, ${LIMITS.paramsChars} are allowed`,
    { remedy: "put large data into the job's input instead" }
  )
}

async function runValidation(
  schema: Schema,
  params: string,
  where: string,
  user: string
): Promise<Exclude<ParamsCheckResponse, { readonly schemaProblem: string }>> {
  const text = JSON.stringify(schema)
  if (text.length > LIMITS.paramsSchemaChars)
    throw invalidSchema(where, `it has ${text.length} bytes, ${LIMITS.paramsSchemaChars} are allowed`)
  const request = { schema: text, params, maxChars: LIMITS.paramsChars + LIMITS.paramsSchemaChars }
  const response = await userQueues.run(
    user,
    async () => await oneAtATime(async () => await sendToValidator(request, where))
  )
  if ('schemaProblem' in response) throw invalidSchema(where, response.schemaProblem)
  return response
}

function invalidSchema(where: string, problem: string): NightshiftError {
  return new NightshiftError('NS_E_BLOCK_INVALID', `${where} is not a usable JSON Schema: ${problem}`, {
    remedy: 'correct the schema (draft-07 or 2020-12)'
  })
}

const START_TIMEOUT_MS = 30_000
const RESPONSE_TIMEOUT_MS = 5_000
const MEMORY_MIB = 128

const oneAtATime = createSemaphore(1)
/** One queued request per user, so that slow schemas cannot starve other users. */
const userQueues = new Limiter(1)
/** Reused until a schema exceeds the time or memory limit. */
let validator: ChildProcess | undefined

async function sendToValidator(request: ParamsCheckRequest, where: string): Promise<ParamsCheckResponse> {
  const used = validator?.connected === true ? validator : undefined
  const child = (validator = used ?? (await startProcess()))
  // a failed send means that the child exited, which is handled below
  child.send(request, () => undefined)
  const response = await nextMessage<ParamsCheckResponse>(child, RESPONSE_TIMEOUT_MS)
  if (typeof response === 'object') return response
  validator = undefined
  if (response === 'late')
    throw invalidSchema(
      where,
      `a check with it takes more than ${RESPONSE_TIMEOUT_MS / 1000} s; a pattern like (a+)+ can do that`
    )
  // earlier schemas may have filled the memory
  if (used !== undefined) return await sendToValidator(request, where)
  throw invalidSchema(where, `a check with it takes more than ${MEMORY_MIB} MiB of memory`)
}

/** Awaits the child's next message and kills it on timeout. The child is ref'd only during the wait. */
async function nextMessage<T>(child: ChildProcess, ms: number): Promise<T | 'late' | 'ended'> {
  const over = new AbortController()
  const { signal } = new Watchdog(ms, () => new Error('it takes too long'), over.signal)
  child.ref()
  try {
    return await Promise.race([
      once(child, 'message', { signal }).then(([message]) => message as T),
      once(child, 'exit', { signal }).then(() => 'ended' as const)
    ])
  } catch (error) {
    child.kill('SIGKILL')
    if (signal.aborted) return 'late'
    throw error
  } finally {
    over.abort()
    child.unref()
    child.channel?.unref()
  }
}

export const PARAMS_VALIDATOR_PROGRAM = 'blocks/params-process.js'

async function startProcess(): Promise<ChildProcess> {
  const child = spawnCachedProgram(PARAMS_VALIDATOR_PROGRAM, [
    `--max-old-space-size=${MEMORY_MIB}`,
    '--max-semi-space-size=8'
  ])
  // the pending request, if any, reports the error
  child.on('error', () => undefined)
  if ((await nextMessage(child, START_TIMEOUT_MS)) === 'ready') return child
  throw new NightshiftError('NS_E_INTERNAL', 'the process that checks parameters did not start')
}
