import type { Command } from 'commander'
import type { AssetView } from '../model/asset.ts'
import { counted } from '../model/labels.ts'
import { pushAsset } from '../sdk/assets/push-asset.ts'
import { findCoordinator, noteRemoteCoordinator } from '../sdk/client/connect.ts'
import { requestWithReconnect } from '../sdk/client/follow.ts'
import { formatBytes, formatTime } from '../util/format.ts'
import { coordinatorCommands, repeatable, type Run } from './options.ts'
import { type CommandOptions, EXIT, printResult, printRows, say } from './output.ts'
import { TERMINAL } from './terminal.ts'
import { WaitController } from './wait-controller.ts'

const VERSION_CHARS = 12

interface PushCommand extends CommandOptions {
  readonly files?: readonly string[]
  readonly hidden?: boolean
  readonly secret?: string
}

export function define(asset: Command, run: Run): void {
  const command = coordinatorCommands(asset)
  command('push <name> <source>', 'make a version of a file, a directory, hf:OWNER/NAME, an HTTPS URL or a bucket')
    .option(
      '--files <glob>',
      "only these files; default: all, and a model's weights in one format; repeatable",
      repeatable
    )
    .option('--hidden', "include a directory's hidden files")
    .option('--no-hidden', 'leave them out instead')
    .option('--secret <id>', 'stored secret for a URL or a bucket')
    .action(run(push))
  command('list', 'list your assets with their versions, sizes and jobs').action(run(list))
  command('remove <name>', 'remove all versions of a name, or NAME@VERSION').action(run(remove))
}

async function push(name: string, source: string, command: PushCommand): Promise<number> {
  const first = await findCoordinator(command.data)
  // fails at once if the coordinator is not there from the start
  await first.get('/v1/computing/status')
  noteRemoteCoordinator(TERMINAL, first)
  using leaving = new WaitController()
  const { signal } = leaving
  const options = { ...command, files: command.files?.length === 0 ? undefined : command.files, signal }
  try {
    const pushed = await requestWithReconnect(
      {
        connect: first.reconnect,
        signal,
        onAway: () => say('the coordinator is away; the push goes on when it is back')
      },
      async client => await pushAsset(TERMINAL, client, name, source, options)
    )
    const { version, bytes, files } = pushed
    const size = `${formatBytes(bytes)} in ${counted(files, 'file')}`
    const text = `${name} is now version ${version.slice(0, VERSION_CHARS)}: ${size}`
    printResult(command.output, pushed, text)
    return EXIT.done
  } catch (error) {
    if (!signal.aborted) throw error
    say('you stopped the command; the next push goes on from what has arrived')
    return leaving.exitCode
  }
}

async function list(command: CommandOptions): Promise<void> {
  printRows(command.output, 'assets', await (await findCoordinator(command.data)).assets.list(), {
    asset: referenceOf,
    version: row => row.version.slice(0, VERSION_CHARS),
    size: row => formatBytes(row.bytes),
    pushed: row => formatTime(row.pushedAt),
    from: row => `${row.source}${row.isPublic ? ' (public)' : ''}`,
    jobs: row => row.jobs.join(' ')
  })
}

/** What `--asset` and `asset remove` take for this version. */
function referenceOf({ name, version, isCurrent }: AssetView): string {
  if (name === undefined) return `sha256:${version.slice(0, VERSION_CHARS)}`
  return isCurrent ? name : `${name}@${version.slice(0, VERSION_CHARS)}`
}

async function remove(name: string, command: CommandOptions): Promise<void> {
  await (await findCoordinator(command.data)).assets.remove(name)
  printResult(command.output, { removed: name }, `${name} is removed`)
}
