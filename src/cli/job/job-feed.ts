// The commands that feed and end an open job.
import { NightshiftError } from '../../model/errors.ts'
import type { AbortAfter } from '../../model/job.ts'
import { counted } from '../../model/labels.ts'
import { LIMITS } from '../../model/limits.ts'
import type { NewChunk } from '../../model/open-job.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { requestWithReconnect } from '../../sdk/client/follow.ts'
import { uploadInputs } from '../../sdk/jobs/sending.ts'
import { noteCoordinatorOffline } from '../connection.ts'
import { type CommandOptions, printResult } from '../output.ts'
import { TERMINAL } from '../terminal.ts'

type AddCommand = CommandOptions & { readonly check?: boolean; readonly hidden?: boolean }

export async function addFiles(name: string, paths: readonly string[], command: AddCommand): Promise<void> {
  const client = await findCoordinator(command.data)
  const { id, verification } = await client.jobs.get(name)
  // the job may refuse, and should do so before any upload
  await client.jobs.add(id, [])
  requireFew(paths.length)
  const sending = { frontend: TERMINAL, hidden: command.hidden, trust: verification.trust, needsCopy: true }
  const files = await uploadInputs(client, paths, sending, requireFew)
  const wanted = files.map(({ path: key, sha256 }): NewChunk => ({ key, sha256, check: command.check }))
  const following = { connect: client.reconnect, onAway: noteCoordinatorOffline }
  const chunks = await requestWithReconnect(following, async ({ jobs }) => await jobs.add(id, wanted))
  const added = chunks.filter(({ isNew }) => isNew).length
  const known = added < chunks.length ? `; it had ${chunks.length - added} already` : ''
  printResult(command.output, { id, chunks }, `added ${counted(added, 'chunk')} to job ${id}${known}`)
}

function requireFew(count: number): void {
  if (count > LIMITS.addedChunks)
    throw new NightshiftError('NS_E_TOO_LARGE', `more than ${LIMITS.addedChunks} files were given; none was added`, {
      remedy: 'add them in several calls'
    })
}

export async function closeOpenJob(id: string, command: CommandOptions): Promise<void> {
  const job = await (await findCoordinator(command.data)).jobs.close(id)
  printResult(command.output, job, `job ${job.id} takes no more chunks; to wait for it: nightshift job wait ${job.id}`)
}

export async function finishEarly(
  id: string,
  command: CommandOptions & { readonly after?: AbortAfter }
): Promise<void> {
  const job = await (await findCoordinator(command.data)).jobs.finish(id, command.after)
  printResult(command.output, job, `job ${job.id} starts nothing new; to wait for it: nightshift job wait ${job.id}`)
}
