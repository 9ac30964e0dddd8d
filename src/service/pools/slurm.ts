import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { delimiter, isAbsolute, join } from 'node:path'
import type { QueueEntry } from '../../coordinator/pools/allocator.ts'
import type { Variables } from '../../model/task.ts'
import { MIB } from '../../model/units.ts'

const COMMAND_TIMEOUT_MS = 60_000
const MAX_MESSAGE_CHARS = 1000
const UNREACHABLE = /unable to contact|timed out|zero bytes|standby mode|connection re|(connection|send|receive) fail/i
/** A job in any other state, including one that a later Slurm adds, counts as alive. */
const ENDED = /^(BOOT_FAIL|CANCELLED|COMPLETED|DEADLINE|FAILED|NODE_FAIL|OUT_OF_MEMORY|PREEMPTED|TIMEOUT)$/

/** Its message is Slurm's own. */
export class SlurmError extends Error {
  /** the controller did not answer, so the request may or may not have taken effect */
  readonly isInDoubt: boolean

  constructor(message: string, isInDoubt: boolean) {
    super(message)
    this.isInDoubt = isInDoubt
  }
}

export interface SlurmJob {
  /** for /bin/sh; other users may see it */
  readonly script: string
  readonly minutes: number
  /** the working directory, which gets the log, JOBID.log */
  readonly dir: string
  readonly options: readonly string[]
}

/** Slurm's commands, always restricted to this user's jobs of one name. */
export class SlurmClient {
  readonly #jobName: string
  readonly #env: Variables
  readonly #signal: AbortSignal | undefined

  constructor({ jobName, env }: { readonly jobName: string; readonly env: Variables }, signal?: AbortSignal) {
    this.#jobName = jobName
    this.#env = env
    this.#signal = signal
  }

  /** Has the controller validate a job without queueing it. */
  async test(job: SlurmJob): Promise<void> {
    const { stderr } = await this.#run('sbatch', ['--test-only', ...this.#sbatchArguments(job)])
    // By default Slurm accepts a job above its partition's time limit and never starts it. A QOS may lift that limit.
    const partition = / in partition (\S+)/.exec(stderr)?.[1]
    const hasQos = 'SBATCH_QOS' in this.#env || job.options.some(option => /^(-q|--qos|--reservation)/.test(option))
    if (partition === undefined || hasQos) return
    const shown = await this.#run('sinfo', ['--noheader', `--partition=${partition}`, '--format=%l']).catch(
      () => undefined
    )
    const [limit, days = 0, hours = 0, minutes] = /^(?:(\d+)-)?(?:(\d+):)?(\d+):\d+$/m.exec(shown?.stdout ?? '') ?? []
    if (limit !== undefined && job.minutes > (Number(days) * 24 + Number(hours)) * 60 + Number(minutes))
      throw new SlurmError(`--time-limit exceeds the limit of partition ${partition}, ${limit}`, false)
  }

  /** Returns the job id. */
  async submit(job: SlurmJob): Promise<string> {
    const { stdout: output } = await this.#run('sbatch', this.#sbatchArguments(job))
    // site wrappers print banners
    const id = /^(?:Submitted batch job )?(\d+)(?:;\S+)?$/m.exec(output)?.[1]
    if (id === undefined) throw new SlurmError(`sbatch printed no job id: ${oneLine(output)}`, true)
    return id
  }

  async list(): Promise<QueueEntry[]> {
    const format = ['--noheader', '--all', '--states=all', '--format=%A|%T|%r']
    const { stdout: output } = await this.#run('squeue', [...this.#filter, ...format])
    return [...output.matchAll(/^(\d+)\|(\w+)\|(.*)$/gm)].map(([, id = '', state = '', reason = '']) =>
      state === 'PENDING' || state === 'CONFIGURING'
        ? { id, phase: 'queued', detail: reason === 'None' ? '' : reason }
        : { id, phase: ENDED.test(state) ? 'ended' : state === 'COMPLETING' ? 'ending' : 'running', detail: state }
    )
  }

  /** The name filter also applies to these ids, because Slurm reuses them. */
  async cancel(ids: readonly string[], onlyIfQueued: boolean): Promise<void> {
    await this.#run('scancel', ['--quiet', ...this.#filter, ...(onlyIfQueued ? ['--state=PENDING'] : []), ...ids])
  }

  async cancelAll(): Promise<void> {
    await this.cancel([], false)
  }

  get #filter(): readonly string[] {
    return [`--user=${String(process.getuid?.())}`, `--name=${this.#jobName}`]
  }

  /** With --wrap, sbatch rejects a stray word among the options instead of submitting it as the script. */
  #sbatchArguments({ script, minutes, dir, options }: SlurmJob): readonly string[] {
    return [
      ...['--parsable', '--nodes=1', '--no-requeue', `--job-name=${this.#jobName}`, `--time=${minutes}`],
      ...[`--chdir=${dir}`, `--output=${dir.replaceAll('%', '%%')}/%j.log`, `--wrap=${script}`],
      ...options
    ]
  }

  async #run(name: string, args: readonly string[]): Promise<{ stdout: string; stderr: string }> {
    const searched = (this.#env['PATH'] ?? '').split(delimiter).filter(isAbsolute)
    const program = searched.map(dir => join(dir, name)).find(existsSync)
    if (program === undefined) throw new SlurmError(`${name} is not in PATH`, false)
    const options = { env: this.#env, cwd: '/', timeout: COMMAND_TIMEOUT_MS, maxBuffer: 16 * MIB, signal: this.#signal }
    return await new Promise((resolve, reject) => {
      const child = execFile(program, args, { ...options, killSignal: 'SIGKILL' }, (error, stdout, stderr) => {
        // while the user directory (LDAP) is down, squeue lists no jobs and still exits with 0
        if (error === null && !/error: invalid user/i.test(stderr)) return resolve({ stdout, stderr })
        const wasKilled = child.killed || child.signalCode !== null
        const fallback = wasKilled ? `${name} did not finish` : `${name} failed (${String(error?.code)})`
        reject(new SlurmError(oneLine(stderr) || oneLine(stdout) || fallback, wasKilled || UNREACHABLE.test(stderr)))
      })
      child.stdin?.end()
    })
  }
}

/** The end of a program's output, for a status line. */
export function oneLine(output: string): string {
  return output
    .trim()
    .slice(-MAX_MESSAGE_CHARS)
    .replaceAll(/\s*\n\s*/g, '; ')
}
