import { readFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { replaceFile } from '../fs/replace-file.ts'

/**
 * First ports to try for a coordinator that was given none: for its workers, and for its API. A file of that name in
 * its folder keeps each.
 */
const USUAL_PORTS = { port: 4600, 'api-port': 4700 } as const
type PortFile = keyof typeof USUAL_PORTS
/** So many ports are tried from there on. */
const TRIED = 100

interface LastingPort {
  readonly port: number
  /** the one it had, or would have had */
  readonly taken?: number
}

/**
 * The port at which workers find this coordinator: the same at every start, so that firewalls and workers may count on
 * it. While another program has it, the next free one takes its place, and is kept.
 */
export async function lastingPort(dataDir: string): Promise<LastingPort> {
  const ports = await portsToTry(dataDir, 'port')
  for (const port of ports) if (await isFree(port)) return { port, ...takenUnless(ports, port) }
  throw noneFree('port', 'name one with --listen /ip4/0.0.0.0/tcp/PORT')
}

/** To be called once the coordinator runs, so that a second one in this folder, which cannot start, changes nothing. */
export async function keepPort(dataDir: string, { port }: LastingPort, file: PortFile = 'port'): Promise<void> {
  await replaceFile(join(dataDir, file), String(port))
}

/** Starts the API at the port that it had before, so that programs may count on it; otherwise as `lastingPort`. */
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
  throw noneFree('api-port', 'name one with --api-port')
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
