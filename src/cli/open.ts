import type { Command } from 'commander'
import { type Run, withOutput } from './options.ts'
import { type CommandOptions, printResult, say } from './output.ts'
import { pageLink, openInBrowser } from '../sdk/dashboard-link.ts'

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

/** How a browser reaches the link where the user has come by ssh. */
export function tunnelLines(url: string, env = process.env): readonly string[] {
  const [, , address, sshPort = '22'] = env['SSH_CONNECTION']?.split(' ') ?? []
  const { hostname, port } = new URL(url)
  if (address === undefined || hostname !== '127.0.0.1') return []
  const login = `${sshPort === '22' ? '' : `-p ${sshPort} `}${env['USER'] ?? 'USER'}@${address}`
  return [`on your own machine, first run: ssh -N -L ${port}:127.0.0.1:${port} ${login}`]
}
