import { createReadStream } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { ensurePrivateDirectory } from '../../fs/private-directory.ts'
import { removeDirectory, removeFile } from '../../fs/remove-tree.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { LIMITS } from '../../model/limits.ts'
import type { PoolSettings } from '../../model/pool.ts'
import { builtProgram } from '../../util/program-files.ts'
import { logLineText } from '../../util/terminal-text.ts'
import { type PoolRecord, poolsDirectory } from './pool-file.ts'
import { oneLine, type SlurmJob } from './slurm.ts'
import { quoted } from '../../model/shell-word.ts'

const TOKEN_FILE = 'join-token'
const INFO_LINE = '{"level":30,'
const LOG_TAIL_BYTES = 4096
/** A worker's lifetime ends this long before the time limit, which also covers the prolog and its start. */
const LIFETIME_MARGIN_S = 30

/** What a pool shares with its compute nodes: the join token and the workers' logs. */
export class PoolWorkDirectory {
  readonly path: string
  readonly #settings: PoolSettings
  #writtenToken: string | undefined

  constructor(dataDir: string, { settings, jobName }: Pick<PoolRecord, 'settings' | 'jobName'>) {
    this.path = join(settings.workDir ?? poolsDirectory(dataDir), jobName)
    this.#settings = settings
  }

  /** The job that runs one worker. Its paths are absolute because a batch shell loads neither nvm nor modules. */
  get job(): SlurmJob {
    const { name, timeLimitMs, idleTimeoutMs, allowProcessIsolation, address, sbatchOptions } = this.#settings
    const minutes = Math.ceil(timeLimitMs / 60_000)
    const lifetimeS = minutes * 60 - Math.min(LIFETIME_MARGIN_S, minutes * 5)
    const words = [
      ...[process.execPath, builtProgram('cli/main.js'), 'join', '--ephemeral'],
      ...['--token-file', join(this.path, TOKEN_FILE)],
      ...['--idle-timeout', `${idleTimeoutMs}ms`, '--lifetime', `${lifetimeS}s`],
      ...(allowProcessIsolation === true ? ['--allow-process-isolation'] : []),
      ...(address === undefined ? [] : ['--address', address])
    ]
    const command = words.map(quoted).join(' ')
    const script = `export NIGHTSHIFT_SHARED_SOFTWARE=1; exec ${command} --name "${name}-$SLURM_JOB_ID"`
    return { script, minutes, dir: this.path, options: sbatchOptions }
  }

  /** Leaves a current file alone: over NFS, replacing it could fail a worker that is reading it. */
  async writeToken(token: string): Promise<void> {
    const file = join(this.path, TOKEN_FILE)
    if (token === this.#writtenToken && (await stat(file).then(Boolean, () => false))) return
    await ensurePrivateDirectory(this.path)
    await replaceFile(file, token)
    this.#writtenToken = token
  }

  async describeLog(id: string): Promise<string> {
    const file = join(this.path, `${id}.log`)
    try {
      const start = Math.max(0, (await stat(file)).size - LOG_TAIL_BYTES)
      const log = await text(createReadStream(file, { start, end: start + LOG_TAIL_BYTES }))
      const lines = log.split('\n').filter(line => !line.startsWith(INFO_LINE))
      const whole = start > 0 ? lines.slice(1) : lines
      const tail = oneLine(whole.map(logLineText).join('\n'))
      return tail === '' ? `${file} shows no error` : `${file} ends with: ${tail}`
    } catch {
      return `it wrote no log; if compute nodes cannot write to ${this.path}, add the pool with --work-dir`
    }
  }

  async pruneLogs(liveIds: readonly string[]): Promise<void> {
    const ids = (await readdir(this.path)).flatMap(name => /^(\d+)\.log$/.exec(name)?.[1] ?? [])
    const ended = ids.filter(id => !liveIds.includes(id)).sort((a, b) => Number(b) - Number(a))
    for (const id of ended.slice(LIMITS.poolLogs)) await removeFile(join(this.path, `${id}.log`))
  }

  async remove(): Promise<void> {
    await removeDirectory(this.path)
  }
}
