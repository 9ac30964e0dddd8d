import { once } from 'node:events'
import type { Command } from 'commander'
import { type Run, withOutput } from './options.ts'
import { type CommandOptions, printResult, say } from './output.ts'
import { requestDashboardUrl, openInBrowser } from '../sdk/dashboard-link.ts'

export function define(command: Command, run: Run): void {
  withOutput(command)
    .option('--worker', "open the local worker's dashboard instead of the coordinator's")
    .option('--data <dir>', 'node data directory')
    .option('--no-browser', 'only print the link')
    .action(run(open))
}

interface OpenCommand extends CommandOptions {
  readonly worker?: true
  readonly browser: boolean
}

/** `nightshift open`: opens a node's dashboard with a one-time sign-in URL. */
async function open({ output, data, worker, browser }: OpenCommand): Promise<void> {
  const { forwarder, ...link } = await requestDashboardUrl({ data, isWorker: worker === true })
  printResult(output, link, link.url)
  for (const line of tunnelLines(link.url)) say(line)
  if (browser) await launchBrowser(link.url)
  if (forwarder === undefined) return
  say('the dashboard is served through this command: press Ctrl-C to end it')
  await once(forwarder, 'close')
}

async function launchBrowser(url: string): Promise<void> {
  const isOpened = await openInBrowser(url)
  say(
    isOpened
      ? 'opened in your browser; the link works once, within ten minutes'
      : 'no browser could be opened here: open the link yourself, within ten minutes'
  )
}

/** In an SSH session, the port-forwarding command needed to reach the URL. */
export function tunnelLines(url: string, env = process.env): readonly string[] {
  const [, , address, sshPort = '22'] = env['SSH_CONNECTION']?.split(' ') ?? []
  const { hostname, port } = new URL(url)
  if (address === undefined || hostname !== '127.0.0.1') return []
  const login = `${sshPort === '22' ? '' : `-p ${sshPort} `}${env['USER'] ?? 'USER'}@${address}`
  return [`on your own machine, first run: ssh -N -L ${port}:127.0.0.1:${port} ${login}`]
}
