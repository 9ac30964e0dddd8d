import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'

const MAIN = fileURLToPath(new URL('../../dist/cli/main.js', import.meta.url))

export interface StartedNode {
  readonly process: ChildProcess
  readonly peerId: string
  readonly addresses: readonly string[]
  readonly dataDir: string
  /** Everything the node wrote to stderr so far. */
  readonly log: () => string
  /** Signals the node and waits for it to exit. */
  readonly stop: (signal?: NodeJS.Signals) => Promise<void>
}

/** Spawns a node from the built CLI and waits until it is ready. */
export async function startNode(
  role: 'coordinator' | 'worker',
  dataDir: string,
  args: readonly string[] = [],
  env: NodeJS.ProcessEnv = {}
): Promise<StartedNode> {
  return await launch([], role, dataDir, ['--listen', '/ip4/127.0.0.1/tcp/0', '--profile', 'local', ...args], env)
}

/**
 * Like `startNode`, without a default address or profile. `within` is a command prefix, e.g. to enter a network
 * namespace. `main` selects another installation.
 */
export async function launch(
  within: readonly string[],
  role: 'coordinator' | 'worker',
  dataDir: string,
  args: readonly string[],
  env: NodeJS.ProcessEnv = {},
  main = MAIN
): Promise<StartedNode> {
  const [command = process.execPath, ...rest] = [
    ...within,
    process.execPath,
    main,
    role,
    '--data',
    dataDir,
    '--no-mdns',
    '--exit-with-parent',
    '--output',
    'json',
    // most tests connect workers by --peer; a later --admit overrides this
    ...(role === 'coordinator' && main === MAIN ? ['--admit', 'anyone'] : []),
    ...args
  ]
  const child = spawn(command, rest, { stdio: ['pipe', 'pipe', 'pipe'], env: { ...process.env, ...env } })
  let log = ''
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    log += text
  })
  const lines = createInterface({ input: child.stdout })
  const ready = (async () => {
    for await (const line of lines) {
      const message = JSON.parse(line) as { event?: string; peerId: string; addresses: string[] }
      if (message.event === 'ready') return message
    }
    throw new Error(`the ${role} ended before it was ready:\n${log}`)
  })()
  const { peerId, addresses } = await ready
  child.stdout.resume()
  return {
    process: child,
    peerId,
    addresses,
    dataDir,
    log: () => log,
    stop: async (signal = 'SIGTERM') => {
      if (child.exitCode !== null || child.signalCode !== null) return
      const gone = once(child, 'exit')
      child.kill(signal)
      await gone
    }
  }
}

/** HTTP client for the node in a data directory. */
export class Api {
  readonly #url: string
  readonly #token: string

  private constructor(url: string, token: string) {
    this.#url = url
    this.#token = token
  }

  static async of(dataDir: string): Promise<Api> {
    const { url, token } = JSON.parse(await readFile(join(dataDir, 'api.json'), 'utf8')) as {
      url: string
      token: string
    }
    return new Api(url, token)
  }

  /** A client that connects to another address, such as a forwarded port. */
  through(forward: (url: string) => string): Api {
    return new Api(forward(this.#url), this.#token)
  }

  /** A client that uses another user's API key. */
  as(key: string): Api {
    return new Api(this.#url, key)
  }

  async request(
    method: string,
    path: string,
    body?: unknown
  ): Promise<{ readonly status: number; readonly body: any }> {
    const raw = body instanceof Uint8Array
    const response = await fetch(this.#url + path, {
      method,
      headers: {
        authorization: `Bearer ${this.#token}`,
        ...(body === undefined ? {} : { 'content-type': raw ? 'application/octet-stream' : 'application/json' })
      },
      ...(body === undefined ? {} : { body: raw ? Uint8Array.from(body) : JSON.stringify(body) })
    })
    const text = await response.text()
    return {
      status: response.status,
      body:
        response.headers.get('content-type')?.startsWith('application/json') === true
          ? (JSON.parse(text) as unknown)
          : text
    }
  }

  /** A request that must succeed. */
  async call(method: string, path: string, body?: unknown): Promise<any> {
    const answer = await this.request(method, path, body)
    if (answer.status >= 300) throw new Error(`${method} ${path}: ${answer.status} ${JSON.stringify(answer.body)}`)
    return answer.body
  }

  async upload(content: Uint8Array): Promise<{ sha256: string; size: number }> {
    return (await this.call('PUT', '/v1/computing/content', content)) as { sha256: string; size: number }
  }

  /** Creates and starts a job. */
  async submit(job: object): Promise<any> {
    return (await this.call('POST', '/v1/computing/jobs', { ...job, run: true })).job.run
  }

  /** A job as the command line shows it. */
  async job(id: string): Promise<any> {
    return (await this.call('GET', `/v1/computing/jobs/${id}`)).job.run
  }

  async outputs(id: string): Promise<{ readonly path: string; readonly size: number; readonly sha256: string }[]> {
    const { results } = await this.call('GET', `/v1/computing/jobs/${id}/results`)
    return (results as { name: string; size: string; sha256: string }[]).map(({ name, size, sha256 }) => ({
      path: name,
      size: Number(size),
      sha256
    }))
  }

  /** Polls a job until `done` returns true. Each finished chunk restarts the timeout, which only reports a hang. */
  async waitFor(id: string, done: (job: any) => boolean, timeoutMs: number): Promise<any> {
    let progress = { chunks: 0, at: Date.now() }
    for (;;) {
      const job = await this.job(id)
      if (done(job)) return job
      if (job.chunks.done > progress.chunks) progress = { chunks: job.chunks.done, at: Date.now() }
      if (Date.now() > progress.at + timeoutMs)
        throw new Error(`job ${id} made no progress in ${timeoutMs} ms: ${JSON.stringify(job)}`)
      await new Promise(resolve => setTimeout(resolve, 50))
    }
  }
}

export const ended = (job: { state: string }): boolean => ['COMPLETED', 'FAILED', 'CANCELLED'].includes(job.state)
