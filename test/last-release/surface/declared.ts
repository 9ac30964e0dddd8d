import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { join } from 'node:path'
import type { Command, Option } from 'commander'
import type { FastifyInstance, RouteOptions } from 'fastify'
import type { Surface } from './surface-type.ts'

type Entry = [name: string, items: string[]]
type Factories = Record<string, (...args: unknown[]) => FastifyInstance>

const load = async <T = Record<string, object>>(root: string, file: string): Promise<T> =>
  (await import(join(root, 'src', file))) as T

/** What the checkout at `root` documents: exports, codes, commands with their flags, routes with their schemas. */
export async function declaredSurface(root: string): Promise<Surface> {
  const exported = async (file: string, name: string): Promise<object> => (await load(root, file))[name] ?? {}
  const exitCodes = Object.values(await exported('cli/output.ts', 'EXIT'))
  return new Map([
    ['exports', Object.keys(await load(root, 'index.ts'))],
    ['error codes', (await exported('model/errors.ts', 'ERROR_CODES')) as string[]],
    ['reason codes', (await exported('model/reasons.ts', 'REASON_CODES')) as string[]],
    ['exit codes', exitCodes.map(String)],
    ['manifest.json', fieldsOf(await exported('model/block.ts', 'ManifestSchema'), '', true)],
    ['owner.json', fieldsOf(await exported('model/owner-rules.ts', 'OwnerSettingsSchema'), '', true)],
    ...(await engines(root)),
    ...(await commands(root)),
    ...(await routes(root))
  ])
}

async function engines(root: string): Promise<Entry[]> {
  const file = 'data/engines/engines.ts'
  const { builtinEngines } = await load<typeof import('../../../src/data/engines/engines.ts')>(root, file)
  return builtinEngines
    .list()
    .map(({ kind, name, paramsSchema }) => [`${kind} ${name}`, fieldsOf(paramsSchema, '', true)])
}

async function commands(root: string): Promise<Entry[]> {
  const entries: Entry[] = []
  const walk = (command: Command, parent: string): void => {
    for (const name of [command.name(), ...command.aliases()]) {
      const args = command.registeredArguments.flatMap(({ required, variadic }, i) => [
        `argument ${i + 1}`,
        ...(required ? [] : [`argument ${i + 1} optional`]),
        ...(variadic ? [`argument ${i + 1} repeatable`] : [])
      ])
      // `map` leaves GNU parallel's other spellings out of its help
      const options = command.options.filter(({ hidden }) => !hidden || name === 'map')
      entries.push([`${parent} ${name}`, [...args, ...options.flatMap(spellingsOf)]])
      for (const child of command.createHelp().visibleCommands(command)) walk(child, `${parent} ${name}`)
    }
  }
  // A command is defined only when the command line names it.
  for (const word of (await parserFor(root, [])).commands.map(command => command.name()))
    for (const command of (await parserFor(root, [word])).commands)
      if (command.name() === word) walk(command, 'nightshift')
  return entries
}

function spellingsOf({ short, long, required, optional, mandatory, argChoices = [] }: Option): string[] {
  const values = [...(required ? [] : ['']), ...(required || optional ? [' VALUE'] : [])]
  const suffixes = [...values, ...(mandatory ? [] : ['?']), ...argChoices.map(choice => ` ${choice}`)]
  return [short, long].flatMap(flag => (flag === undefined ? [] : suffixes.map(suffix => flag + suffix)))
}

async function parserFor(root: string, words: readonly string[]): Promise<Command> {
  const { programFor } = await load<typeof import('../../../src/cli/program.ts')>(root, 'cli/program.ts')
  return await programFor(['node', 'nightshift', ...words], () => async () => undefined)
}

/** Stands in for a node while its routes are listed. No handler runs. */
const inert: object = new Proxy(() => undefined, {
  get: (_, key) => (key === 'then' ? undefined : key === Symbol.toPrimitive ? () => 'inert' : inert),
  apply: () => inert
})

async function routes(root: string): Promise<Entry[]> {
  const { createCoordinatorApi } = await load<Factories>(root, 'api/coordinator-api.ts')
  const { createWorkerApi } = await load<Factories>(root, 'api/worker.ts')
  return [
    ...(await routesOf('coordinator', () => createCoordinatorApi?.(inert, { log: inert, localToken: 'token' }))),
    ...(await routesOf('worker', () => createWorkerApi?.(inert, inert, 'token')))
  ]
}

async function routesOf(role: string, create: () => FastifyInstance | undefined): Promise<Entry[]> {
  const found: RouteOptions[] = []
  const watch = (message: unknown): void =>
    void (message as { fastify: FastifyInstance }).fastify.addHook('onRoute', route => void found.push(route))
  subscribe('fastify.initialization', watch)
  const server = create()
  unsubscribe('fastify.initialization', watch)
  await server?.ready()
  await server?.close()
  return found
    .filter(({ schema }) => schema?.hide !== true)
    .flatMap(({ method, url, schema = {} }) => {
      const successes = Object.entries(schema.response ?? {}).filter(([status]) => status.startsWith('2'))
      const fields = [
        ...fieldsOf(schema.body, 'body', true),
        ...fieldsOf(schema.querystring, 'query', true),
        ...successes.flatMap(([status, response]) => fieldsOf(response, status, false))
      ]
      // HEAD routes and /v1/customer repeat the schemas of other routes.
      return [method]
        .flat()
        .map((verb): Entry => [
          `${role} ${verb} ${url.replace(/:\w+/g, ':')}`,
          verb === 'HEAD' || url.startsWith('/v1/customer/') ? [] : fields
        ])
    })
}

interface Schema {
  readonly properties?: Record<string, Schema>
  readonly required?: string[]
  readonly items?: Schema
  readonly anyOf?: Schema[]
  readonly allOf?: Schema[]
  readonly enum?: string[]
  readonly const?: string
}

/** The paths in a JSON schema. Of an input also the values that it allows, and "?" for what may be omitted. */
function fieldsOf(schema: unknown, path: string, isInput: boolean): string[] {
  if (schema === undefined) return []
  const { properties = {}, required = [], items, anyOf = [], allOf = [], ...leaf } = schema as Schema
  const values = leaf.enum ?? (leaf.const === undefined ? [] : [leaf.const])
  return [
    ...(isInput ? values.map(value => `${path}=${value}`) : []),
    ...fieldsOf(items, `${path}[]`, isInput),
    ...[...anyOf, ...allOf].flatMap(part => fieldsOf(part, path, isInput)),
    ...Object.entries(properties).flatMap(([name, field]) => [
      `${path}.${name}`,
      ...(isInput && !required.includes(name) ? [`${path}.${name}?`] : []),
      ...fieldsOf(field, `${path}.${name}`, isInput)
    ])
  ]
}
