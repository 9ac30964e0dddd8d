import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join, sep } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { processesOf, processCmdline } from '../runtime/processes.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { abortable, deadline } from '../util/deadline.ts'
import { removeTree } from '../fs/remove-tree.ts'
import { stopNodeProcess } from './node-process.ts'

/** Short, because the nodes' work is discarded. */
const GRACE_MS = 500
const ENGINE_TIMEOUT_MS = 30_000
const TRIES = 10
const RETRY_MS = 500

/**
 * Removes a cluster's directory, along with orphaned processes and containers.
 * @throws NS_E_DISK if it cannot be removed
 */
export async function removeClusterDirectory(dir: string): Promise<void> {
  for (const node of await nodesBelow(dir)) await stopNodeProcess(node, GRACE_MS)
  let lastError = await removeContainers(dir)
  for (let i = 0; i < TRIES; i++) {
    try {
      await removeTree(dir)
      return
    } catch (error) {
      lastError = errorMessage(error)
      await delay(RETRY_MS)
    }
  }
  throw new NightshiftError('NS_E_DISK', `${dir} could not be removed: ${lastError ?? 'no reason is known'}`, {
    remedy: 'the next cluster that starts here tries again; or remove it yourself'
  })
}

/** Processes whose data directory is under `dir`. Linux only; elsewhere nodes exit with their parent. */
async function nodesBelow(dir: string): Promise<readonly { readonly pid: number; readonly dataDir: string }[]> {
  const found = await Promise.all(
    (await processesOf([Number(process.getuid?.())])).map(async pid => {
      const argv = await processCmdline(pid)
      const dataDir = argv[argv.indexOf('--data') + 1] ?? ''
      return argv.includes('--data') && dataDir.startsWith(dir + sep) ? [{ pid, dataDir }] : []
    })
  )
  return found.flat()
}

/** Removes orphaned containers. Returns the error message on failure. */
async function removeContainers(dir: string): Promise<string | undefined> {
  const names = await readdir(dir).catch((): string[] => [])
  if (!names.some(name => existsSync(join(dir, name, 'containers')))) return undefined
  const { connectEngine, findSocket, removeLeftovers } = await import('../runtime/containers/engine.ts')
  const socket = findSocket()
  if (socket === undefined) return undefined
  const within = deadline(ENGINE_TIMEOUT_MS)
  try {
    await abortable(removeLeftovers(await connectEngine(socket, within), '', within), within)
    return undefined
  } catch (error) {
    return errorMessage(error)
  }
}
