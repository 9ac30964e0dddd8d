import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { isAlive, processMark } from '../runtime/processes.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Contact } from '../model/invitation.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { removeFile } from '../fs/remove-tree.ts'
import { isObject, tryParseJson } from '../util/json.ts'
import { configDirectory } from '../util/paths.ts'
import { readStateFile } from '../fs/read-file.ts'
import { readBootId, tryReadText } from '../util/try-read.ts'

/** The URL and token of a node's HTTP API. */
export interface Endpoint {
  readonly url: string
  readonly token: string
  /** dashboard URL for this run of the node, if it differs from `url` */
  readonly pageUrl?: string | undefined
  /** certificate to trust, if the server's is not signed by a known CA */
  readonly ca?: string
  /** set if the API is reached over libp2p */
  readonly contact?: Contact
  /** the node's process */
  readonly pid?: number
  /** boot id; `pid` is meaningless after a reboot */
  readonly boot?: string
  /** detects PID reuse, where the OS reports process start times */
  readonly mark?: string
  /** the endpoint file, which exists while the node listens */
  readonly file?: string
  /** set if the node was found through a local data directory */
  readonly dataDir?: string
}

export function peerEndpoint(contact: Contact, token: string): Endpoint {
  return { url: `libp2p://${contact.peer}`, token, contact }
}

export const endpointFile = (dataDir: string): string => join(dataDir, 'api.json')

/** Writes the endpoint file, readable by its owner only. Returns a function that removes it. */
export async function writeEndpoint(dataDir: string, { url, token, pageUrl }: Endpoint): Promise<() => Promise<void>> {
  const file = endpointFile(dataDir)
  const text = JSON.stringify({ url, token, pageUrl, pid: process.pid, boot: readBootId(), mark: processMark() })
  await replaceFile(file, text)
  return async () => {
    // A newer run of the node may have replaced the file.
    const written = await readFile(file, 'utf8').catch(() => '')
    if (written === text) await removeFile(file)
  }
}

/** The only form of URL that a node writes to its endpoint file. */
const LOOPBACK_URL = /^http:\/\/127\.0\.0\.1:\d+$/

/**
 * Reads the endpoint from a data directory. Returns undefined if the node never started or has stopped.
 * @throws NS_E_UNAUTHORIZED if the directory is unreadable, NS_E_DATA_CORRUPT if the file is corrupt
 */
export async function readEndpoint(dataDir: string): Promise<Endpoint | undefined> {
  const endpoint = await endpointIn(dataDir)
  if (endpoint === undefined) return undefined
  if (LOOPBACK_URL.test(endpoint.url) && !(await isLogin(endpoint))) return endpoint
  // The directory may come from an untrusted archive; the server it names must not be trusted as the user's own.
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${endpointFile(dataDir)} names no node of this machine`, {
    remedy: '--data takes the data directory of a local node; "nightshift login ADDRESS" uses another machine'
  })
}

/**
 * Detects a forged file naming a remote coordinator that is tunnelled to loopback. The forger does not know this
 * machine's boot id, and without one `hasStopped` would accept any `pid`.
 */
async function isLogin({ url, pid = 0, boot }: Endpoint): Promise<boolean> {
  if (pid > 0 && (boot !== undefined || readBootId() === undefined)) return false
  const login = await readLogin().catch(() => undefined)
  return login !== undefined && new URL(url).port === new URL(login.url).port
}

export async function readLogin(): Promise<Endpoint | undefined> {
  return await endpointIn(configDirectory())
}

async function endpointIn(dataDir: string): Promise<Endpoint | undefined> {
  const file = endpointFile(dataDir)
  // Checks ownership: another OS user may have taken over the path, and would receive jobs and secrets.
  const text = await readStateFile(file).catch((error: unknown) => {
    if (error instanceof NightshiftError) throw error
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ENOENT' || code === 'ENOTDIR') return undefined
    const isForbidden = code === 'EACCES' || code === 'EPERM'
    throw new NightshiftError(
      isForbidden ? 'NS_E_UNAUTHORIZED' : 'NS_E_DATA_CORRUPT',
      isForbidden ? `no permission to read ${dataDir}` : `${file} cannot be read: ${errorMessage(error)}`,
      { remedy: 'run the command as the user who runs the node', cause: error }
    )
  })
  if (text === undefined) return undefined
  const { url, token, pageUrl, ca, contact, pid, boot, mark } = readObject(text, file)
  // The HTTP client would leak a malformed token in its error message.
  if (typeof url !== 'string' || !URL.canParse(url) || typeof token !== 'string' || !/^[\w-]{1,256}$/.test(token)) {
    throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} has no valid URL and token`, {
      remedy: 'start the coordinator again: it replaces the file'
    })
  }
  if (url.startsWith('libp2p:')) return peerEndpoint(contactIn(contact, file), token)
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

function contactIn(value: unknown, file: string): Contact {
  const { name, peer, addresses, networkKey = '' } = isObject(value) ? value : {}
  const isText = (field: unknown): boolean => typeof field === 'string'
  if ([name, peer, networkKey].every(isText) && Array.isArray(addresses) && addresses.every(isText))
    return value as Contact
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} has no valid address`, { remedy: 'log in again' })
}

/**
 * Whether the node was killed or has removed its endpoint file. It releases its port well before it exits, so another
 * OS user may be listening there by now.
 */
export function hasStopped({ pid, boot, mark, file, token }: Endpoint): boolean {
  if (pid === undefined) return false
  if (file !== undefined && tryReadText(file)?.includes(JSON.stringify(token)) !== true) return true
  const now = readBootId()
  if (boot !== undefined && now !== undefined && boot !== now) return true
  // Another OS user can force PID reuse, even so that this command gets the node's PID.
  if (mark !== undefined) return !isAlive(mark)
  try {
    process.kill(pid, 0)
    return false
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    // Only the node's user can read the file, so EPERM means that the PID was reused.
    return code === 'ESRCH' || (code === 'EPERM' && process.platform !== 'win32')
  }
}

/** @throws NS_E_DATA_CORRUPT when the file holds no JSON object */
function readObject(text: string, file: string): Record<string, unknown> {
  const value = tryParseJson(text)
  if (isObject(value)) return value
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} is corrupt`, {
    remedy: 'start the node again: it replaces the file'
  })
}
