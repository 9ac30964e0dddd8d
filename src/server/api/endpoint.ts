import { readFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { isAlive, processMark } from '../../runtime/processes.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { configFolder } from '../../util/paths.ts'
import { readStateFile } from '../../fs/read-file.ts'

/** The address of a node's HTTP API, and the token it asks for. */
export interface Endpoint {
  readonly url: string
  readonly token: string
  /** where browsers are sent until the node stops, if that is not `url` */
  readonly pageUrl?: string | undefined
  /** certificate that proves who it is, where no known authority does */
  readonly ca?: string
  /** the node's process */
  readonly pid?: number
  /** id of the machine's last start: after another start, `pid` may be that of any process */
  readonly boot?: string
  /** tells the process from a later one with the same `pid`, where the system says when each began */
  readonly mark?: string
  /** where the node wrote this, for as long as it listens */
  readonly file?: string
  /** the node's data folder, when it was found there on this machine */
  readonly dataDir?: string
}

export const endpointFile = (dataDir: string): string => join(dataDir, 'api.json')

/** Writes the endpoint where only the owner of the data folder can read it. Returns what removes it again. */
export async function writeEndpoint(dataDir: string, { url, token, pageUrl }: Endpoint): Promise<() => Promise<void>> {
  const file = endpointFile(dataDir)
  const text = JSON.stringify({ url, token, pageUrl, pid: process.pid, boot: bootOfMachine(), mark: processMark() })
  await replaceFile(file, text)
  return async () => {
    // a later start of the node has written its own
    const written = await readFile(file, 'utf8').catch(() => '')
    if (written === text) await removeFile(file)
  }
}

/** The only kind of address that a node writes into its folder. */
const OF_NODE = /^http:\/\/127\.0\.0\.1:\d+$/

/**
 * Reads the endpoint of the node with this data folder. Undefined when the node was never started, or has stopped.
 * @throws NS_E_UNAUTHORIZED when this user may not read the folder, NS_E_DATA_CORRUPT when the file is damaged
 */
export async function readEndpoint(dataDir: string): Promise<Endpoint | undefined> {
  const endpoint = await endpointIn(dataDir)
  if (endpoint === undefined) return undefined
  if (OF_NODE.test(endpoint.url) && !(await isLogin(endpoint))) return endpoint
  // the folder may have come with an archive, and its server would be trusted as a machine of this user
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${endpointFile(dataDir)} names no node of this machine`, {
    remedy: '--data is for the folder of a node of yours; "nightshift login ADDRESS" uses another machine'
  })
}

/**
 * Through a tunnel a coordinator of others has an address of this machine too. They can write a file that names it, but
 * do not know the id of this machine's start, without which `hasStopped` would believe any `pid`.
 */
async function isLogin({ url, pid = 0, boot }: Endpoint): Promise<boolean> {
  if (pid > 0 && (boot !== undefined || bootOfMachine() === undefined)) return false
  const login = await readLogin().catch(() => undefined)
  return login !== undefined && new URL(url).port === new URL(login.url).port
}

/** The same for the coordinator that this user has logged in to. */
export async function readLogin(): Promise<Endpoint | undefined> {
  return await endpointIn(configFolder())
}

async function endpointIn(dataDir: string): Promise<Endpoint | undefined> {
  const file = endpointFile(dataDir)
  // another user may have taken the name since the node ran there, and would be sent jobs and secrets
  const text = await readStateFile(file).catch((error: unknown) => {
    if (error instanceof NightshiftError) throw error
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ENOENT' || code === 'ENOTDIR') return undefined
    const isForbidden = code === 'EACCES' || code === 'EPERM'
    throw new NightshiftError(
      isForbidden ? 'NS_E_UNAUTHORIZED' : 'NS_E_DATA_CORRUPT',
      isForbidden ? `you may not read the folder ${dataDir}` : `${file} cannot be read: ${errorMessage(error)}`,
      { remedy: 'run the command as the user who runs the node', cause: error }
    )
  })
  if (text === undefined) return undefined
  const { url, token, pageUrl, ca, pid, boot, mark } = readObject(text, file)
  // the HTTP client would reject a token that no header can carry, and quote it in its message
  if (typeof url !== 'string' || !URL.canParse(url) || typeof token !== 'string' || !/^[\w-]{1,256}$/.test(token)) {
    throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} does not say where a coordinator is`, {
      remedy: 'start the coordinator again: it replaces the file'
    })
  }
  return {
    url,
    token,
    ...(typeof pageUrl === 'string' ? { pageUrl } : {}),
    ...(typeof ca === 'string' ? { ca } : {}),
    ...(Number.isSafeInteger(pid) ? { pid: pid as number, file } : {}),
    ...(typeof boot === 'string' ? { boot } : {}),
    ...(typeof mark === 'string' ? { mark } : {})
  }
}

/**
 * True when the node was killed, or has taken its file away: then it gives up its port, long before its process ends.
 * Another user of the machine may listen there since then.
 */
export function hasStopped({ pid, boot, mark, file, token }: Endpoint): boolean {
  if (pid === undefined) return false
  if (file !== undefined && !tokenIn(file, token)) return true
  const now = bootOfMachine()
  if (boot !== undefined && now !== undefined && boot !== now) return true
  // another user can use up process ids until this very command has the one of the node
  if (mark !== undefined) return !isAlive(mark)
  try {
    process.kill(pid, 0)
    return false
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    // only the node's own user reads its file, so a process of another user has got the id since
    return code === 'ESRCH' || (code === 'EPERM' && process.platform !== 'win32')
  }
}

function tokenIn(file: string, token: string): boolean {
  try {
    return readFileSync(file, 'utf8').includes(JSON.stringify(token))
  } catch {
    return false
  }
}

/** Undefined where the system does not tell. */
function bootOfMachine(): string | undefined {
  try {
    return readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim()
  } catch {
    return undefined
  }
}

/** @throws NS_E_DATA_CORRUPT when the file holds no JSON object */
function readObject(text: string, file: string): Record<string, unknown> {
  try {
    const value: unknown = JSON.parse(text)
    if (typeof value === 'object' && value !== null && !Array.isArray(value)) return value as Record<string, unknown>
  } catch {
    // the error below says it in words
  }
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} is not what the node wrote`, {
    remedy: 'start the node again: it replaces the file'
  })
}
