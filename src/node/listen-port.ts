import { readFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { replaceFile } from '../fs/replace-file.ts'

/** A coordinator's default peer and API ports, keyed by the file in the data directory that persists each. */
const USUAL_PORTS = { port: 4600, 'api-port': 4700 } as const
type PortFile = keyof typeof USUAL_PORTS
/** Number of consecutive ports to try. */
const TRIED = 100

interface LastingPort {
  readonly port: number
  /** the preferred port, if it was in use */
  readonly taken?: number
}

/**
 * Picks the peer port, stable across restarts so that firewalls and workers can rely on it. If it is in use, the next
 * free port replaces it permanently.
 */
export async function lastingPort(dataDir: string): Promise<LastingPort> {
  const ports = await portsToTry(dataDir, 'port')
  for (const port of ports) if (await isFree(port)) return { port, ...takenUnless(ports, port) }
  throw noneFree('port', 'specify one with --listen /ip4/0.0.0.0/tcp/PORT')
}

/** Call only after startup succeeds, so that a second coordinator failing in the same directory changes nothing. */
export async function keepPort(dataDir: string, { port }: LastingPort, file: PortFile = 'port'): Promise<void> {
  await replaceFile(join(dataDir, file), String(port))
}

/** Starts the API on its previous port, with the same fallback as `lastingPort`. */
export async function listenOnLastingPort<T>(
  dataDir: string,
  listen: (port: number) => Promise<T>
): Promise<{ readonly listening: T; readonly taken?: number }> {
  const ports = await portsToTry(dataDir, 'api-port')
  for (const port of ports) {
    try {
      const listening = await listen(port)
      await keepPort(dataDir, { port }, 'api-port')
      return { listening, ...takenUnless(ports, port) }
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EADDRINUSE') throw error
    }
  }
  throw noneFree('api-port', 'specify one with --api-port')
}

async function portsToTry(dataDir: string, file: PortFile): Promise<readonly number[]> {
  const usual = USUAL_PORTS[file]
  const kept = Number(await readFile(join(dataDir, file), 'utf8').catch(() => usual))
  const first = Number.isInteger(kept) && kept > 0 && kept < 65_536 ? kept : usual
  return [first, ...Array.from({ length: TRIED }, (_, i) => usual + i)]
}

const takenUnless = ([first = 0]: readonly number[], port: number) => (port === first ? {} : { taken: first })

function noneFree(file: PortFile, remedy: string): NightshiftError {
  const usual = USUAL_PORTS[file]
  return new NightshiftError('NS_E_CONFIG', `no port from ${usual} to ${usual + TRIED - 1} is free`, { remedy })
}

async function isFree(port: number): Promise<boolean> {
  return await new Promise(resolve => {
    const server = createServer()
    server.once('error', () => resolve(false))
    server.listen(port, '0.0.0.0', () => {
      server.close(() => resolve(true))
    })
  })
}
