import { homedir } from 'node:os'
import { join } from 'node:path'
import { Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { NightshiftError } from '../../model/errors.ts'
import { tryParseJson } from '../../util/json.ts'
import { tryReadText } from '../../util/try-read.ts'
import type { Credentials } from './registry.ts'
import { runFile } from '../../util/run-file.ts'

const ConfigSchema = Type.Partial(
  Type.Object({
    auths: Type.Record(Type.String(), Type.Object({ auth: Type.Optional(Type.String()) })),
    credHelpers: Type.Record(Type.String(), Type.String()),
    credsStore: Type.String()
  })
)
const HelperAnswer = Type.Object({ Username: Type.String(), Secret: Type.String() })
const DOCKER_HUB = 'https://index.docker.io/v1/'
const HELPER_TIMEOUT_MS = 30_000

/**
 * Finds what `docker login` has stored for a registry. The login is read only when the returned function is called,
 * since a credential helper may ask to unlock a keyring. It returns undefined if the general store has none.
 */
export function findDockerLogin(registry: string): (() => Promise<Credentials | undefined>) | undefined {
  const file = join(process.env['DOCKER_CONFIG'] || join(homedir(), '.docker'), 'config.json')
  const config = tryParseJson(tryReadText(file) ?? '')
  if (!Value.Check(ConfigSchema, config)) return undefined
  const entryIn = <T>(table: Record<string, T> = {}): [string, T] | undefined =>
    Object.entries(table).find(([server]) => registryOf(server) === registry)
  const stored = entryIn(config.auths)
  const [server, helper] = entryIn(config.credHelpers) ?? [stored?.[0], config.credsStore]
  if (helper !== undefined && helper !== '') {
    if (server !== undefined) return async () => await askHelper(helper, server)
    // a store such as Amazon's has logins that no `docker login` has listed
    return async () => await askHelper(helper, registry === 'docker.io' ? DOCKER_HUB : registry).catch(() => undefined)
  }
  const [, username, token] = /^([^:]+):(.+)$/s.exec(Buffer.from(stored?.[1].auth ?? '', 'base64').toString()) ?? []
  return username === undefined || token === undefined ? undefined : async () => ({ username, token })
}

/** Docker stores a host or a URL, and Docker Hub as `DOCKER_HUB`. */
function registryOf(server: string): string {
  return server
    .replace(/^https?:\/\//, '')
    .replace(/\/.*/, '')
    .replace(/^(index|registry-1)\.docker\.io$/, 'docker.io')
}

async function askHelper(name: string, server: string): Promise<Credentials> {
  const program = `docker-credential-${name}`
  const running = runFile(program, ['get'], { timeout: HELPER_TIMEOUT_MS })
  running.child.stdin?.on('error', () => undefined).end(server)
  // Its output stays out of the error, since it may hold the secret.
  const answer = await running.then(({ stdout }) => tryParseJson(stdout)).catch(() => undefined)
  if (Value.Check(HelperAnswer, answer)) return { username: answer.Username, token: answer.Secret }
  throw new NightshiftError('NS_E_IMAGE', `${program} gave no login for ${server}`, {
    remedy: `check that it is in the coordinator's PATH, and run "docker login ${registryOf(server)}" there`
  })
}
