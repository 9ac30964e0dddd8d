// The commands that read a job's results as they come, and that consume those of an open job.
import { appendFile } from 'node:fs/promises'
import { join } from 'node:path'
import { syncPaths } from '../../fs/sync.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { ResultEvent } from '../../model/open-job.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { followResults, requestWithReconnect } from '../../sdk/client/follow.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { chunkOwner, subdirectory } from '../../sdk/results/job-files.ts'
import { saveFiles } from '../../sdk/results/result-directory.ts'
import { noteCoordinatorOffline } from '../connection.ts'
import { type CommandOptions, EXIT, printResult, say } from '../output.ts'
import { TERMINAL } from '../terminal.ts'

interface ResultsCommand extends CommandOptions {
  readonly follow?: boolean
  readonly consume?: boolean
  readonly new?: boolean
  readonly cursor?: number
  readonly out?: string
  readonly overwrite?: boolean
}

export async function printResults(name: string, command: ResultsCommand): Promise<number> {
  const { out, consume = false } = command
  if (consume && out === undefined)
    throw new NightshiftError('NS_E_USAGE', '--consume needs --out, since a consumed result may be deleted at once', {
      remedy:
        'add --out DIR, which saves each result first; or read with --new, and run ' +
        `"nightshift job consume ${name} CURSOR" once you have dealt with a line`
    })
  const client = await findCoordinator(command.data)
  const { id, open } = await client.jobs.get(name)
  const following = { connect: client.reconnect, onAway: noteCoordinatorOffline }
  const consumeUpTo = async (cursor: number): Promise<void> => {
    await requestWithReconnect(following, async ({ jobs }) => await jobs.consume(id, cursor))
  }
  const startsAtCursor = consume || command.new === true
  // refused unless the job is open
  if (startsAtCursor) await consumeUpTo(0)
  const after = command.cursor ?? (startsAtCursor ? open?.cursor : undefined)
  if (consume && (after ?? 0) > (open?.cursor ?? 0))
    throw new NightshiftError(
      'NS_E_USAGE',
      `--consume would also consume the unread results before --cursor ${after}`,
      { remedy: `leave out --cursor, or skip them with "nightshift job consume ${id} ${after}"` }
    )
  for await (const { events, cursor } of followResults(id, after, following, command.follow === true)) {
    let lines = ''
    for (const event of events) {
      const save = async (connected: Nightshift) => await saveOutcome(connected, id, event, command)
      lines += `${JSON.stringify({ ...event, out: await requestWithReconnect(following, save) })}\n`
    }
    const error = await new Promise<unknown>(resolve => process.stdout.write(lines, resolve))
    if (error) return EXIT.done
    if (!consume || out === undefined || events.length === 0) continue
    // A line in a pipe has not been read yet, and only the lines have the keys and revocations.
    await appendDurably(out, `${id}.ndjson`, lines)
    await consumeUpTo(cursor)
  }
  const { error } = await requestWithReconnect(following, async ({ jobs }) => await jobs.get(id))
  if (command.follow !== true || error === undefined) return EXIT.done
  say(`error ${error.code}: ${error.message}`)
  return EXIT.jobFailed
}

/** Returns the chunk's directory below `--out`. An outcome without files, such as a revocation, empties it. */
async function saveOutcome(
  client: Nightshift,
  id: string,
  { chunk, files }: ResultEvent,
  { out, overwrite }: ResultsCommand
): Promise<string | undefined> {
  if (out === undefined) return undefined
  const dir = await subdirectory(out, `chunk-${chunk}`)
  await saveFiles(TERMINAL, client, chunkOwner(id, chunk), files, dir, { overwrite })
  return dir
}

async function appendDurably(dir: string, name: string, text: string): Promise<void> {
  await appendFile(join(dir, name), text)
  await syncPaths([join(dir, name), dir])
}

export async function consumeResults(name: string, cursor: number, command: CommandOptions): Promise<void> {
  const client = await findCoordinator(command.data)
  const { id } = await client.jobs.get(name)
  const following = { connect: client.reconnect, onAway: noteCoordinatorOffline }
  await requestWithReconnect(following, async ({ jobs }) => await jobs.consume(id, cursor))
  printResult(command.output, { id, cursor }, `the results of job ${id} are consumed up to the cursor ${cursor}`)
}
