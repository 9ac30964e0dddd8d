import { readFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { replaceFile } from '../fs/replace-file.ts'

/** A coordinator's default peer and API ports, keyed by the file in the data directory that persists each. */
const DEFAULT_PORTS = { port: 4600, 'api-port': 4700 } as const
type PortFile = keyof typeof DEFAULT_PORTS
/** Number of consecutive ports to try. */
const PORT_RANGE = 100

interface StablePort {
  readonly port: number
  /** the preferred port, if it was in use */
  readonly taken?: number
}

/**
 * Picks the peer port, stable across restarts so that firewalls and workers can rely on it. If it is in use, the next
 * free port replaces it permanently.
 */
export async function findStablePort(dataDir: string): Promise<StablePort> {
  const ports = await portsToTry(dataDir, 'port')
  for (const port of ports) if (await isFree(port)) return { port, ...takenUnless(ports, port) }
  throw noFreePortError('port', 'specify one with --listen /ip4/0.0.0.0/tcp/PORT')
}

/** Call only after startup succeeds, so that a second coordinator failing in the same directory changes nothing. */
export async function savePort(dataDir: string, { port }: StablePort, file: PortFile = 'port'): Promise<void> {
  await replaceFile(join(dataDir, file), String(port))
}

/** Starts the API on its previous port, with the same fallback as `findStablePort`. */
export async function listenOnStablePort<T>(
  dataDir: string,
  listen: (port: number) => Promise<T>
): Promise<{ readonly listening: T; readonly taken?: number }> {
  const ports = await portsToTry(dataDir, 'api-port')
  for (const port of ports) {
    try {
      const listening = await listen(port)
      await savePort(dataDir, { port }, 'api-port')
      return { listening, ...takenUnless(ports, port) }
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EADDRINUSE') throw error
    }
  }
  throw noFreePortError('api-port', 'specify one with --api-port')
}

async function portsToTry(dataDir: string, file: PortFile): Promise<readonly number[]> {
  const defaultPort = DEFAULT_PORTS[file]
  const kept = Number(await readFile(join(dataDir, file), 'utf8').catch(() => defaultPort))
  const first = Number.isInteger(kept) && kept > 0 && kept < 65_536 ? kept : defaultPort
  return [first, ...Array.from({ length: PORT_RANGE }, (_, i) => defaultPort + i)]
}

const takenUnless = ([first = 0]: readonly number[], port: number) => (port === first ? {} : { taken: first })

function noFreePortError(file: PortFile, remedy: string): NightshiftError {
  const defaultPort = DEFAULT_PORTS[file]
  return new NightshiftError('NS_E_CONFIG', `no port from ${defaultPort} to ${defaultPort + PORT_RANGE - 1} is free`, {
    remedy
  })
}

async function isFree(port: number): Promise<boolean> {
  return await new Promise(resolve => {
    const server = createServer()
    server.once('error', () => resolve(false))
    server.listen(port, '0.0.0.0', () => server.close(() => resolve(true)))
  })
}
