import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { mkdir, readFile } from 'node:fs/promises'
import { resolve } from 'node:path'
import { realLocation } from '../../../fs/rooted-dir.ts'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { loadServiceKey } from '../../../service/service-key.ts'
import { builtProgram } from '../../../util/program-files.ts'
import { JobDirectory } from './job-directory.ts'

/** Encrypts and stores the environment. From then on the job is continued until it ends. */
export async function storeEnvironment(job: JobDirectory, env: NodeJS.ProcessEnv): Promise<void> {
  await mkdir(job.keyDirectory, { recursive: true, mode: 0o700 })
  const key = await loadServiceKey(job.keyDirectory)
  job.write('environment', key.seal(JSON.stringify(env), job.id))
}

async function loadEnvironment(job: JobDirectory): Promise<NodeJS.ProcessEnv> {
  const key = await loadServiceKey(job.keyDirectory)
  return JSON.parse(key.open(await readFile(job.file('environment'), 'utf8'), job.id)) as NodeJS.ProcessEnv
}

/**
 * Starts a process for a detached job, in a session of its own. It exits at once if another has claimed the job.
 * @returns a check of whether that process still runs
 * @throws NS_E_JOB_STATE if the job's directory or environment is gone
 */
export async function startJobProcess(job: JobDirectory): Promise<() => boolean> {
  const { cwd, format } = job.record
  const log = openSync(job.file('crash.log'), 'a', 0o600)
  let input: number | undefined
  try {
    if (job.has('input')) input = openSync(job.file('input'), 'r')
    const args = [builtProgram('cli/main.js'), 'job', 'continue', job.id, '--output', format]
    const env = await loadEnvironment(job)
    const child = spawn(process.execPath, args, { cwd, env, detached: true, stdio: [input ?? 'ignore', log, log] })
    await once(child, 'spawn')
    child.unref()
    return () => child.exitCode === null && child.signalCode === null
  } catch (cause) {
    throw new NightshiftError('NS_E_JOB_STATE', `job ${job.id} cannot continue in ${cwd}: ${errorMessage(cause)}`, {
      remedy: `restore that and run "nightshift job attach ${job.id}", or end it with "nightshift job abort ${job.id}"`,
      cause
    })
  } finally {
    closeSync(log)
    if (input !== undefined) closeSync(input)
  }
}

/**
 * Continues this machine's detached jobs that have no process, as after a reboot. Returns a line about each.
 * @param coordinatorDir continues the jobs of this coordinator; without it, those of a remote or temporary one
 */
export async function continueDetachedJobs(coordinatorDir?: string): Promise<readonly string[]> {
  const wanted = coordinatorDir === undefined ? undefined : realLocation(resolve(coordinatorDir))
  const lines: string[] = []
  for (const job of JobDirectory.all())
    try {
      if (!job.isUnfinished || !job.isOfThisMachine) continue
      const { target } = job.record
      if ((target.kind === 'local' ? realLocation(target.dataDir) : undefined) !== wanted) continue
      if (!job.isRunning) await startJobProcess(job)
      lines.push(`job ${job.id} continues: "nightshift job attach ${job.id}" follows it`)
    } catch (error) {
      lines.push(errorMessage(error))
    }
  return lines
}
