import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import { delimiter, join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { StorageCredentials } from '../../src/data/sources/locations.ts'

/** Install directory of scripts/data-servers. */
const CACHE = resolve('node_modules/.cache/nightshift')

export function installed(name: string, ...places: readonly string[]): string | undefined {
  const folders = [...(process.env['PATH'] ?? '').split(delimiter), ...places.map(place => join(CACHE, place))]
  return folders.map(folder => join(folder, name)).find(existsSync)
}

/** Paths of the object store emulators, if installed. */
export const SERVERS = {
  s3: installed('minio', 'minio/bin'),
  gcs: installed('gcp-storage-emulator', 'google/bin'),
  azure: installed('azurite-blob', 'azurite/node_modules/.bin')
} as const

/** Keeps MinIO from contacting its maker. */
export const QUIET_MINIO = { MINIO_UPDATE: 'off', MINIO_CALLHOME_ENABLE: 'off', MINIO_BROWSER: 'off' }

export const NOT_INSTALLED_HINT = 'is not installed: run scripts/data-servers'

export interface DataServer {
  readonly url: string
  /** Credentials and endpoint. */
  readonly login: StorageCredentials
  readonly close: () => Promise<void>
}

const AZURE_KEY = 'Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=='

/**
 * Starts a server that keeps its data below `dir`, with a bucket named "data".
 * @param region of S3; requests that are signed for another one are refused
 */
export async function startDataServer(
  kind: keyof typeof SERVERS,
  dir: string,
  region = 'us-east-1'
): Promise<DataServer> {
  const port = await freePort()
  const address = ['--host', '127.0.0.1', '--port', String(port)]
  const url = `http://127.0.0.1:${port}`
  switch (kind) {
    case 's3': {
      // MinIO treats subdirectories as buckets.
      await mkdir(join(dir, 'data'), { recursive: true })
      const login = { accessKey: 'tester', secretKey: 'a-secret-of-the-tests', params: { endpoint: url } }
      const env = {
        ...QUIET_MINIO,
        MINIO_ROOT_USER: login.accessKey,
        MINIO_ROOT_PASSWORD: login.secretKey,
        MINIO_REGION: region
      }
      const close = await run(kind, ['server', dir, '--address', `127.0.0.1:${port}`, '--quiet'], url, env)
      return { url, login, close }
    }
    case 'gcs': {
      const account = JSON.stringify({ client_email: 'tester@example.org', private_key: 'none' })
      const close = await run(kind, ['start', ...address, '--default-bucket', 'data', '--in-memory', '--quiet'], url)
      return { url, login: { accessKey: '', secretKey: account, params: { endpoint: url } }, close }
    }
    case 'azure': {
      const where = ['--blobHost', '127.0.0.1', '--blobPort', String(port), '--location', dir, '--silent']
      const close = await run(kind, [...where, '--disableTelemetry', '--skipApiVersionCheck'], url)
      const endpoint = `${url}/devstoreaccount1`
      return { url, login: { accessKey: 'devstoreaccount1', secretKey: AZURE_KEY, params: { endpoint } }, close }
    }
  }
}

export async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  server.close()
  return port
}

/** Starts a server, waits until it responds, and returns a function that stops it. */
async function run(
  kind: keyof typeof SERVERS,
  args: readonly string[],
  url: string,
  env: NodeJS.ProcessEnv = {}
): Promise<() => Promise<void>> {
  const server = spawn(SERVERS[kind] ?? kind, args, {
    stdio: ['ignore', 'ignore', 'pipe'],
    env: { ...process.env, ...env }
  })
  let said = ''
  server.stderr.on('data', (text: Buffer) => {
    said += text.toString()
  })
  const isUp = async (): Promise<boolean> =>
    await fetch(url).then(
      () => true,
      () => false
    )
  for (const end = Date.now() + 180_000; !(await isUp()); await sleep(100))
    if (server.exitCode !== null || Date.now() > end) throw new Error(`${kind} does not answer: ${said}`)
  return async () => {
    const gone = once(server, 'exit')
    if (server.exitCode === null && server.kill()) await gone
  }
}
