import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { Worker } from 'node:worker_threads'
import pLimit, { type LimitFunction } from 'p-limit'
import { NightshiftError } from '../model/errors.ts'
import { deadline } from '../util/deadline.ts'
import { builtProgram } from '../util/program-files.ts'
import type { ParamsAnswer, Question } from './params-thread.ts'

type Schema = Readonly<Record<string, unknown>>

const SCHEMA_BYTES = 256 * 1024
const PARAMS_BYTES = 1024 * 1024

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
  const answer = await ask(owner.paramsSchema, text, `schema.json of ${owner.name}`, user)
  if ('params' in answer) return JSON.parse(answer.params) as Record<string, unknown>
  throw new NightshiftError(
    'NS_E_PARAMS_INVALID',
    `the parameters of ${owner.name} are not valid: ${answer.paramsProblem}`,
    { remedy: `correct them with --param or in the template; the schema of ${owner.name} says what is allowed` }
  )
}

/**
 * Checks a parameter schema, and that its own defaults can be used.
 *
 * @param where named in errors
 * @param user who asks, where there are several
 * @throws NS_E_BLOCK_INVALID when it is not a JSON Schema, larger than 256 KiB, or takes too much time or memory
 */
export async function checkSchema(schema: Schema, where: string, user = ''): Promise<void> {
  await ask(schema, '{}', where, user)
}

function paramsText(name: string, params: Schema): string {
  const text = JSON.stringify(params)
  if (text.length <= PARAMS_BYTES) return text
  throw new NightshiftError(
    'NS_E_PARAMS_INVALID',
    `the parameters of ${name} have ${text.length} bytes, ${PARAMS_BYTES} are allowed`,
    { remedy: "put large data into the job's input instead" }
  )
}

async function ask(
  schema: Schema,
  params: string,
  where: string,
  user: string
): Promise<Exclude<ParamsAnswer, { readonly schemaProblem: string }>> {
  const text = JSON.stringify(schema)
  if (text.length > SCHEMA_BYTES) throw broken(where, `it has ${text.length} bytes, ${SCHEMA_BYTES} are allowed`)
  const turn = turns.get(user) ?? pLimit(1)
  turns.set(user, turn)
  const answer = await turn(async () => await oneAtATime(async () => await askThread({ schema: text, params }, where)))
  if ('schemaProblem' in answer) throw broken(where, answer.schemaProblem)
  if ('params' in answer && answer.params.length > PARAMS_BYTES + SCHEMA_BYTES)
    throw broken(where, `its defaults make ${answer.params.length} bytes of parameters`)
  return answer
}

function broken(where: string, problem: string): NightshiftError {
  return new NightshiftError('NS_E_BLOCK_INVALID', `${where} is not a usable JSON Schema: ${problem}`, {
    remedy: 'correct the schema (draft-07 or 2020-12)'
  })
}

const START_MS = 30_000
const ANSWER_MS = 5_000
const MEMORY_MIB = 128

const oneAtATime = pLimit(1)
/** Of each user one question waits for the thread: many with schemas that take seconds would keep all others out. */
const turns = new Map<string, LimitFunction>()
/** Lives until the process ends, or until a schema takes too much. */
let thread: Worker | undefined

async function askThread(question: Question, where: string): Promise<ParamsAnswer> {
  const isUsed = thread !== undefined
  const worker = (thread ??= await startThread())
  worker.ref()
  try {
    worker.postMessage(question)
    const [answer] = (await once(worker, 'message', { signal: deadline(ANSWER_MS) })) as [ParamsAnswer]
    worker.unref()
    return answer
  } catch (error) {
    thread = undefined
    await worker.terminate()
    const { name, code } = error as NodeJS.ErrnoException
    if (name === 'AbortError')
      throw broken(where, `a check with it takes more than ${ANSWER_MS / 1000} s; a pattern like (a+)+ can do that`)
    if (code !== 'ERR_WORKER_OUT_OF_MEMORY') throw error
    // earlier schemas may have filled the memory
    if (isUsed) return await askThread(question, where)
    throw broken(where, `a check with it takes more than ${MEMORY_MIB} MiB of memory`)
  }
}

let program: Promise<URL> | undefined

/** Reads the thread's program into memory, so that a node can start one when an upgrade has removed the file. */
export async function loadThreadProgram(): Promise<URL> {
  program ??= readFile(builtProgram('blocks/params-thread.js'), 'base64').then(
    text => new URL(`data:text/javascript;base64,${text}`)
  )
  return await program
}

async function startThread(): Promise<Worker> {
  const worker = new Worker(await loadThreadProgram(), {
    env: {},
    execArgv: [],
    resourceLimits: { maxOldGenerationSizeMb: MEMORY_MIB, maxYoungGenerationSizeMb: 16 }
  })
  // where somebody waits for an answer, the error is thrown there
  worker.on('error', () => {
    if (thread === worker) thread = undefined
  })
  await once(worker, 'message', { signal: deadline(START_MS) })
  return worker
}
