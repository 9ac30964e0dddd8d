import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const MAIN = fileURLToPath(new URL('../../dist/cli/main.js', import.meta.url))

export interface Ran {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

/** Runs the built CLI to completion. */
export async function nightshift(...args: readonly string[]): Promise<Ran> {
  return await new Promise(resolve => {
    execFile(process.execPath, [MAIN, ...args], { env: { ...process.env, NO_COLOR: '1' } }, (error, stdout, stderr) => {
      resolve({ code: error === null ? 0 : typeof error.code === 'number' ? error.code : -1, stdout, stderr })
    })
  })
}

/** A working directory for the built CLI, with private data, config and temp directories. */
export class CommandFolder {
  readonly dir: string
  readonly #env: NodeJS.ProcessEnv

  private constructor(dir: string) {
    this.dir = dir
    this.#env = {
      ...process.env,
      NO_COLOR: '1',
      TMPDIR: join(dir, 'tmp'),
      NIGHTSHIFT_DATA: join(dir, 'data'),
      NIGHTSHIFT_CONFIG: join(dir, 'config'),
      NIGHTSHIFT_CLUSTER: join(dir, 'cluster')
    }
  }

  /** With `numbers.txt`, an input of 1000 lines. */
  static async make(): Promise<CommandFolder> {
    const folder = new CommandFolder(await mkdtemp(join(tmpdir(), 'nightshift-cli-')))
    await mkdir(join(folder.dir, 'tmp'))
    await writeFile(join(folder.dir, 'numbers.txt'), Array.from({ length: 1000 }, (_, i) => `${i + 1}\n`).join(''))
    return folder
  }

  async remove(): Promise<void> {
    await rm(this.dir, { recursive: true, force: true })
  }

  start(args: readonly string[]): ChildProcess {
    return spawn(process.execPath, [MAIN, ...args], { cwd: this.dir, env: this.#env, stdio: ['pipe', 'pipe', 'pipe'] })
  }

  /** Runs with stdout redirected to `out`, under a file size limit that simulates a full disk. */
  async runWithLittleRoom(args: readonly string[], out: string, limitKiB = 16): Promise<Ended> {
    const words = ['-c', `ulimit -f ${limitKiB}; exec "$@" >"$0"`, out, process.execPath, MAIN, ...args]
    return await endOf(spawn('bash', words, { cwd: this.dir, env: this.#env }))
  }

  async run(args: readonly string[], input = ''): Promise<Ended> {
    const command = this.start(args)
    command.stdin?.end(input)
    return await endOf(command)
  }

  /** Pids of the nodes that use this directory. */
  async processes(): Promise<number[]> {
    const pids = (await readdir('/proc')).filter(name => /^\d+$/.test(name)).map(Number)
    const found = await Promise.all(
      pids.map(async pid => {
        const command = await readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '')
        return command.includes(this.dir) && command.includes('main.js') ? pid : 0
      })
    )
    return found.filter(pid => pid > 0 && pid !== process.pid)
  }
}

export interface Ended {
  readonly code: number | null
  readonly stdout: string
  readonly stderr: string
}

/** Collects a process's output and exit code. */
export async function endOf(command: ChildProcess): Promise<Ended> {
  let stdout = ''
  let stderr = ''
  command.stdout?.on('data', (part: Buffer) => {
    stdout += part.toString()
  })
  command.stderr?.on('data', (part: Buffer) => {
    stderr += part.toString()
  })
  const [code] = (await once(command, 'close')) as [number | null]
  return { code, stdout, stderr }
}

/** Resolves once `text` appears on stderr. */
export async function waitForStderr(command: ChildProcess, text: string): Promise<void> {
  let received = ''
  await new Promise<void>((resolve, reject) => {
    command.stderr?.on('data', (part: Buffer) => {
      received += part.toString()
      if (received.includes(text)) resolve()
    })
    command.once('close', () => {
      reject(new Error(`it ended without saying "${text}", but: ${received}`))
    })
  })
}

export async function until(holds: () => Promise<boolean>, timeoutMs = 60_000): Promise<void> {
  const end = Date.now() + timeoutMs
  while (!(await holds())) {
    if (Date.now() > end) throw new Error(`still not so after ${timeoutMs} ms`)
    await new Promise(resolve => setTimeout(resolve, 50))
  }
}
