import { measuredUsage } from '../../coordinator/reports/profile/chunk-runs.ts'
import { JobProfile } from '../../coordinator/reports/profile/job-profile.ts'
import type { RecordedAttempt } from './job-recorder.ts'

/** Unlike the rest of a profile, these stay on the heap. Later commands are shown by their number alone. */
const MAX_COMMAND_LINES = 100_000

/** The commands that have started; the coordinator keeps no record of the others. */
export async function commandProfile(attempts: AsyncIterable<RecordedAttempt>): Promise<JobProfile> {
  const profile = new JobProfile()
  const rows = new Map<number, number>()
  for await (const { chunk, command, worker, state, startedAt, usage, limits } of attempts) {
    if (command !== undefined && profile.commands.size < MAX_COMMAND_LINES) profile.commands.set(chunk, command)
    const row = rows.get(chunk)
    // the list of running commands lags behind their results
    if (state === 'RUNNING' && row !== undefined && profile.task(row).state === 'done') continue
    const outcome = state === 'RUNNING' ? 'running' : state === 'SETTLED' ? 'succeeded' : 'failed'
    const durationMs = usage?.wallMs ?? Date.now() - (startedAt ?? Date.now())
    const endedAt = startedAt === undefined ? undefined : startedAt + durationMs
    const run = { worker, outcome, startedAt, endedAt, durationMs, ...measuredUsage(usage), ...limits } as const
    rows.set(chunk, profile.add(chunk, outcome === 'succeeded' ? 'done' : outcome, [run], row))
  }
  return profile
}
