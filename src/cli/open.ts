import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { Command } from 'commander'
import { findCoordinator, connectWorker } from '../sdk/client/connect.ts'
import { cacheFolder } from '../util/paths.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { type Run, withOutput } from './options.ts'
import { type CommandOptions, printResult, say } from './output.ts'

export function define(command: Command, run: Run): void {
  withOutput(command)
    .option('--worker', 'the page of the worker on this machine, instead of the coordinator')
    .option('--data <dir>', 'data folder of the node')
    .option('--no-browser', 'only print the link')
    .action(run(open))
}

interface OpenCommand extends CommandOptions {
  readonly worker?: true
  readonly browser: boolean
}

/** `nightshift open`: the page of a node, signed in by a link that works once. */
async function open({ output, data, worker, browser }: OpenCommand): Promise<void> {
  const link = await pageLink({ data, isWorker: worker === true })
  printResult(output, link, link.url)
  for (const line of tunnelLines(link.url)) say(line)
  if (!browser) return
  const isOpened = await openInBrowser(link.url)
  say(
    isOpened
      ? 'opened in your browser; the link works once, within ten minutes'
      : 'no browser could be opened here: open the link yourself, within ten minutes'
  )
}

/** A link to the page of a node that runs here, or that this user has logged in to. */
export async function pageLink({ data, isWorker = false }: { readonly data?: string; readonly isWorker?: boolean }) {
  const client = isWorker ? await connectWorker(data) : await findCoordinator(data)
  const { url, expiresAt } = await client.post<{ readonly url: string; readonly expiresAt: string }>(
    '/v1/auth/page_link'
  )
  // a coordinator may be anybody's: its answer does not decide which page a browser opens
  return { url: new URL(/#.*/.exec(url)?.[0] ?? '', client.pageUrl).href, expiresAt }
}

/** How a browser reaches the link where the user has come by ssh. */
export function tunnelLines(url: string, env = process.env): readonly string[] {
  const [, , address, sshPort = '22'] = env['SSH_CONNECTION']?.split(' ') ?? []
  const { hostname, port } = new URL(url)
  if (address === undefined || hostname !== '127.0.0.1') return []
  const login = `${sshPort === '22' ? '' : `-p ${sshPort} `}${env['USER'] ?? 'USER'}@${address}`
  return [`on your own machine, first run: ssh -N -L ${port}:127.0.0.1:${port} ${login}`]
}

const OPENERS: Partial<Record<NodeJS.Platform, readonly string[]>> = {
  darwin: ['open'],
  win32: ['cmd', '/c', 'start', '""']
}

/** Other users see the arguments of a process, so the browser gets a file that only this user can read. */
async function openInBrowser(url: string): Promise<boolean> {
  const folder = cacheFolder()
  await mkdir(folder, { recursive: true, mode: 0o700 })
  const file = join(folder, 'open.html')
  await replaceFile(
    file,
    `<!doctype html><title>Nightshift</title><script>location.replace(${JSON.stringify(url)})</script>`
  )
  const [command = 'xdg-open', ...args] = OPENERS[process.platform] ?? ['xdg-open']
  const child = spawn(command, [...args, pathToFileURL(file).href], { stdio: 'ignore', detached: true })
  const isStarted = await once(child, 'spawn').then(
    () => true,
    () => false
  )
  child.unref()
  return isStarted
}
