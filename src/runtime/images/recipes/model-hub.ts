import { createHash } from 'node:crypto'
import { createReadStream, createWriteStream } from 'node:fs'
import { appendFile, mkdir, readFile, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { rootCertificates } from 'node:tls'
import { Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { type Dispatcher, EnvHttpProxyAgent, fetch, type Response, RetryAgent } from 'undici'
import { type ErrorCode, errorMessage, NightshiftError } from '../../../model/errors.ts'
import { totalSize } from '../../../model/files.ts'
import { checkRelativePath } from '../../../model/paths.ts'
import type { BuildControl, BuildProgressReporter } from './debian.ts'
import { collectBytes } from '../../../util/byte-queue.ts'
import { noSpace } from '../../../fs/disk-reserve.ts'
import { removeFile } from '../../../fs/remove-tree.ts'
import { isPublicHost } from '../../../network/network-guard.ts'
import { ignoreMissing } from '../../../util/fallible.ts'
import { inParallel } from '../../../util/in-parallel.ts'
import { skipBytes } from '../../../util/skip-bytes.ts'
import { MODEL_NAME } from './recipe.ts'
import { selectByPatterns } from '../../../fs/path-pattern.ts'

interface HubFile {
  readonly url: string
  readonly path: string
  readonly size: number
  /** hex SHA-256, or the git blob hash for small files */
  readonly hash: string
}

interface HubModel {
  readonly commit: string
  /** the URL of its files, without their paths */
  readonly base: string
  readonly files: readonly HubFile[]
}

export interface HubSettings {
  readonly endpoint: string
  /** empty for none */
  readonly token: string
}

interface HubOptions extends Pick<BuildControl, 'signal'>, Partial<Pick<BuildControl, 'report'>> {
  readonly settings?: HubSettings
  /** of the errors for a model that is wrong or refused */
  readonly code?: ErrorCode
}

const DEFAULT_HUB = 'https://huggingface.co'
const LOOKUP_CONCURRENCY = 16

export function hubSettings(): HubSettings {
  return { endpoint: process.env['HF_ENDPOINT'] || DEFAULT_HUB, token: process.env['HF_TOKEN'] ?? '' }
}

/** @throws NS_E_ASSET */
export function requireModelName(name: string): void {
  if (MODEL_NAME.test(name)) return
  throw new NightshiftError('NS_E_ASSET', `${JSON.stringify(name)} is not the name of a model on a hub`, {
    remedy: 'write it with its owner, like hf:google/flan-t5-base; "@" and a revision may follow'
  })
}

/** Weight formats that are redundant when safetensors are available. */
const OTHER_WEIGHTS = /\.(bin|h5|msgpack|ot|pt|pth|ckpt|onnx|onnx_data|tflite)$|^(onnx|openvino|coreml)\//

/** Maximum size of a model's metadata. */
const MAX_METADATA_BYTES = 16 * 1024 * 1024
const MAX_REDIRECTS = 5
const IDLE_TIMEOUT_S = 60
/** Keeps the timeout within the range of timers. */
const MAX_IDLE_TIMEOUT_S = 86_400
/** The system CA bundle, including any corporate CAs. */
const SYSTEM_CERTIFICATES = '/etc/ssl/certs/ca-certificates.crt'

/**
 * Downloads models from the Hugging Face Hub or a compatible server. Honours HF_ENDPOINT, HF_TOKEN, HF_HUB_OFFLINE,
 * HF_HUB_DOWNLOAD_TIMEOUT and the proxy and CA variables.
 */
export class ModelHub {
  readonly #url: string
  readonly #token: string
  readonly #signal: AbortSignal
  readonly #report: BuildProgressReporter
  readonly #code: ErrorCode
  #dispatcher: Promise<Dispatcher> | undefined

  constructor({ signal, report = () => undefined, settings = hubSettings(), code = 'NS_E_IMAGE' }: HubOptions) {
    this.#url = settings.endpoint.replace(/\/+$/, '')
    this.#token = settings.token
    this.#signal = signal
    this.#report = report
    this.#code = code
  }

  /**
   * Downloads a model's files to `dir`, or the rest of them.
   * @throws NS_E_UNREACHABLE, NS_E_IMAGE
   */
  async fetch(name: string, patterns: readonly string[] | undefined, dir: string): Promise<HubModel> {
    this.#report(`looking up the model ${name}`)
    const model = await this.resolve(name, patterns)
    const total = totalSize(model.files)
    let done = 0
    for (const file of model.files)
      await this.download(file, join(dir, file.path), bytes => {
        done += bytes
        this.#report(`getting the model ${name}`, { done, total })
      })
    return model
  }

  /**
   * @param name OWNER/NAME[@REVISION]
   * @param patterns file globs; by default all files, with weights in one format only
   */
  async resolve(name: string, patterns: readonly string[] | undefined): Promise<HubModel> {
    const [model = '', revision = 'main'] = name.split('@')
    const { commit, paths } = await this.#metadata(model, revision)
    const base = `${this.#url}/${model}/resolve/${commit}/`
    const selected = selectFiles(paths, patterns, name, this.#code)
    const files = await inParallel(
      selected,
      LOOKUP_CONCURRENCY,
      this.#signal,
      async path => await this.#file(base, path)
    )
    return { commit, base, files }
  }

  /** The URL below which anyone can get the model's files, unless it needs a token or is on a private network. */
  async publicOrigin({ base, files }: HubModel): Promise<string | undefined> {
    const { protocol, hostname } = new URL(base)
    if (protocol !== 'https:' || (this.#url !== DEFAULT_HUB && !(await isPublicHost(hostname)))) return undefined
    if (this.#token === '') return base
    // anyone may read the description of a gated model
    const [largest] = files.toSorted((a, b) => b.size - a.size)
    const anonymous = new ModelHub({ signal: this.#signal, settings: { endpoint: this.#url, token: '' } })
    const response = await anonymous.#request(largest?.url ?? base, 'HEAD').catch(() => undefined)
    return response && base
  }

  async #metadata(model: string, revision: string): Promise<{ commit: string; paths: readonly string[] }> {
    const url = `${this.#url}/api/models/${model}/revision/${encodeURIComponent(revision)}`
    const response = await this.#request(url)
    try {
      const bytes = await collectBytes(bodyOf(response), MAX_METADATA_BYTES, () => this.#invalidResponse(url))
      const about: unknown = JSON.parse(bytes.toString('utf8'))
      if (!Value.Check(MetadataSchema, about)) throw this.#invalidResponse(url)
      return { commit: about.sha, paths: about.siblings.map(({ rfilename }) => checkRelativePath(rfilename)) }
    } catch (error) {
      throw error instanceof SyntaxError ? this.#invalidResponse(url) : this.#wrapError(error)
    }
  }

  /**
   * Size and hash of a file. The redirect to a large file states both. The redirect to a file kept in git states only
   * the hash, and its Content-Length is that of the redirect's own body.
   */
  async #file(base: string, path: string): Promise<HubFile> {
    const url = base + path.split('/').map(encodeURIComponent).join('/')
    let response = await this.#request(url, 'HEAD')
    let linkedEtag = response.headers.get('x-linked-etag')
    for (let left = MAX_REDIRECTS; !response.ok && !response.headers.has('x-linked-size'); left--) {
      const next = response.headers.get('location')
      if (next === null || left === 0) throw this.#invalidResponse(url)
      response = await this.#request(new URL(next, response.url || url).href, 'HEAD')
      linkedEtag ??= response.headers.get('x-linked-etag')
    }
    const { headers } = response
    const [hash] = /[0-9a-f]{40,64}/.exec(linkedEtag ?? headers.get('etag') ?? '') ?? []
    const size = Number(headers.get('x-linked-size') ?? headers.get('content-length') ?? Number.NaN)
    if (hash === undefined || !Number.isSafeInteger(size)) throw this.#invalidResponse(url)
    return { url, path, size, hash }
  }

  /** Appends what `target` lacks, and verifies all of it. */
  async download(file: HubFile, target: string, count: (bytes: number) => void): Promise<void> {
    await mkdir(dirname(target), { recursive: true })
    const had = (await stat(target).catch(ignoreMissing))?.size ?? 0
    if (await this.#complete(file, target, count)) return
    await removeFile(target)
    // what was there may be of another revision
    if (had > 0 && (await this.#complete(file, target, () => undefined))) return
    await removeFile(target)
    throw new NightshiftError(this.#code, `${file.url} does not match the hash published by the hub`, {
      remedy: 'try again; if it persists, the hub or a proxy is corrupting the download'
    })
  }

  async #complete({ url, size, hash }: HubFile, target: string, count: (bytes: number) => void): Promise<boolean> {
    // Small files carry a git blob hash.
    const hasher = hash.length === 40 ? createHash('sha1').update(`blob ${size}\0`) : createHash('sha256')
    let seen = 0
    const note = (part: Uint8Array): void => {
      seen += part.length
      hasher.update(part)
      count(part.length)
    }
    await appendFile(target, '')
    for await (const part of createReadStream(target, { signal: this.#signal, highWaterMark: 1024 ** 2 }))
      note(part as Buffer)
    if (seen < size) {
      const response = await this.#request(url, 'GET', seen)
      const rest = async function* (): AsyncGenerator<Uint8Array> {
        // a server may ignore the range
        for await (const part of skipBytes(bodyOf(response), response.status === 206 ? 0 : seen)) {
          note(part)
          if (seen > size) break
          yield part
        }
      }
      await pipeline(rest, createWriteStream(target, { flags: 'a' }), { signal: this.#signal }).catch(error => {
        throw (error as NodeJS.ErrnoException).code === 'ENOSPC' ? noSpace(dirname(target)) : this.#wrapError(error)
      })
    }
    return seen === size && hasher.digest('hex') === hash
  }

  async #request(url: string, method: 'GET' | 'HEAD' = 'GET', start = 0): Promise<Response> {
    if (/^(1|on|yes|true)$/i.test(process.env['HF_HUB_OFFLINE'] ?? ''))
      throw new NightshiftError('NS_E_UNREACHABLE', 'HF_HUB_OFFLINE is set, so no model is fetched', {
        remedy: DIR_REMEDY
      })
    const token = this.#token
    let response: Response
    try {
      response = await fetch(url, {
        dispatcher: await (this.#dispatcher ??= dispatcher()),
        method,
        redirect: method === 'HEAD' ? 'manual' : 'follow',
        headers: {
          'accept-encoding': 'identity',
          ...(start === 0 ? {} : { range: `bytes=${start}-` }),
          ...(token === '' || !url.startsWith(`${this.#url}/`) ? {} : { authorization: `Bearer ${token}` })
        },
        signal: this.#signal
      })
    } catch (error) {
      throw this.#wrapError(error)
    }
    if (response.status < 400) return response
    await response.body?.cancel()
    const { status, headers } = response
    const why = (headers.get('x-error-message') ?? '').slice(0, 300)
    if (status >= 500 || status === 429)
      throw new NightshiftError('NS_E_UNREACHABLE', `the model hub answered ${url} with status ${status}: ${why}`, {
        remedy: 'try again later'
      })
    throw new NightshiftError(this.#code, `the model hub refused ${url}: ${why || `status ${status}`}`, {
      remedy: 'check the name; for a gated model, accept its terms on the hub and set HF_TOKEN'
    })
  }

  #wrapError(error: unknown): unknown {
    this.#signal.throwIfAborted()
    if (error instanceof NightshiftError) return error
    const cause = (error as { cause?: unknown }).cause ?? error
    return new NightshiftError('NS_E_UNREACHABLE', `${this.#url} cannot be reached: ${errorMessage(cause)}`, {
      remedy: `check the connection, or name another hub with HF_ENDPOINT; ${DIR_REMEDY}`,
      cause: error
    })
  }

  #invalidResponse(url: string): NightshiftError {
    return new NightshiftError('NS_E_UNREACHABLE', `${url} returned an invalid model hub response`, {
      remedy: 'check HF_ENDPOINT'
    })
  }
}

const DIR_REMEDY = 'a model that is on this machine is pushed by its path, or named with "folder" in image.json'

const MetadataSchema = Type.Object({
  sha: Type.String({ pattern: '^[0-9a-f]{40}$' }),
  siblings: Type.Array(Type.Object({ rfilename: Type.String() }))
})

function selectFiles(
  all: readonly string[],
  patterns: readonly string[] | undefined,
  name: string,
  code: ErrorCode
): readonly string[] {
  if (patterns === undefined) {
    const hasSafe = all.some(path => path.endsWith('.safetensors'))
    return all.filter(path => !path.startsWith('.') && !(hasSafe && OTHER_WEIGHTS.test(path)))
  }
  const unmatched = (pattern: string): Error =>
    new NightshiftError(code, `the model ${name} has no file ${pattern}`, {
      remedy: `it has ${all.slice(0, 20).join(', ')}`
    })
  const files = all.map(path => ({ path }))
  return selectByPatterns(files, patterns, unmatched, { hidden: false }).map(({ path }) => path)
}

/** Resumes interrupted downloads and uses the proxy from the environment. */
async function dispatcher(): Promise<Dispatcher> {
  const wanted = Number(process.env['HF_HUB_DOWNLOAD_TIMEOUT'] ?? IDLE_TIMEOUT_S)
  const idleTimeoutMs = Math.min(wanted > 0 ? wanted : IDLE_TIMEOUT_S, MAX_IDLE_TIMEOUT_S) * 1000
  const ca = await certificates()
  return new RetryAgent(
    new EnvHttpProxyAgent({
      // the error codes below are those of HTTP/1.1
      allowH2: false,
      ...{ headersTimeout: idleTimeoutMs, bodyTimeout: idleTimeoutMs },
      ...{ connect: { ca }, requestTls: { ca }, proxyTls: { ca } }
    }),
    { errorCodes: ['ECONNRESET', 'EPIPE', 'ENETDOWN', 'ENETUNREACH', 'EHOSTDOWN', 'EHOSTUNREACH', 'UND_ERR_SOCKET'] }
  )
}

/** Node's, the system's and user-configured CA certificates. */
async function certificates(): Promise<string[]> {
  const files = [process.env['SSL_CERT_FILE'], process.env['NODE_EXTRA_CA_CERTS'], SYSTEM_CERTIFICATES]
  const texts = [...new Set(files)].map(async file =>
    file === undefined ? '' : await readFile(file, 'utf8').catch(() => '')
  )
  return [...rootCertificates, ...(await Promise.all(texts)).filter(text => text !== '')]
}

function bodyOf(response: Response): AsyncIterable<Uint8Array> {
  return response.body as unknown as AsyncIterable<Uint8Array>
}
