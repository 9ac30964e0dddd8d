import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { findCoordinator, connectWorker } from './client/connect.ts'
import { forwardToPeer } from './client/peer-sockets.ts'
import { NightshiftError } from '../model/errors.ts'
import { cacheDirectory } from '../util/paths.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { succeeds } from '../util/fallible.ts'

/**
 * Returns a sign-in URL for the dashboard of a local node, or of the one the user has logged in to. If that one is
 * reached over libp2p, the URL works while `forwarder` listens.
 */
export async function requestDashboardUrl({ data, isWorker = false }: { data?: string; isWorker?: boolean }) {
  // a volunteer's machine has no coordinator
  const orWorker = async (error: unknown) => {
    if (!(error instanceof NightshiftError) || error.code !== 'NS_E_NO_COORDINATOR') throw error
    return await connectWorker(data).catch(() => Promise.reject(error))
  }
  const client = isWorker ? await connectWorker(data) : await findCoordinator(data).catch(orWorker)
  const { url, expiresAt } = await client.post<{ readonly url: string; readonly expiresAt: string }>(
    '/v1/auth/page_link'
  )
  const forwarded = client.contact && (await forwardToPeer(client.contact))
  // Use only the fragment: an untrusted coordinator must not choose which site the browser opens.
  const link = new URL(/#.*/.exec(url)?.[0] ?? '', forwarded?.url ?? client.pageUrl).href
  return { url: link, expiresAt, ...(forwarded && { forwarder: forwarded.server }) }
}

const OPENERS: Partial<Record<NodeJS.Platform, readonly string[]>> = {
  darwin: ['open'],
  win32: ['cmd', '/c', 'start', '""']
}

/** Passes the URL through a private file, because other users can read process arguments. */
export async function openInBrowser(url: string): Promise<boolean> {
  const dir = cacheDirectory()
  await mkdir(dir, { recursive: true, mode: 0o700 })
  const file = join(dir, 'open.html')
  await replaceFile(
    file,
    `<!doctype html><title>Nightshift</title><script>location.replace(${JSON.stringify(url)})</script>`
  )
  const [command = 'xdg-open', ...args] = OPENERS[process.platform] ?? ['xdg-open']
  const child = spawn(command, [...args, pathToFileURL(file).href], { stdio: 'ignore', detached: true })
  const isStarted = await succeeds(once(child, 'spawn'))
  child.unref()
  return isStarted
}
