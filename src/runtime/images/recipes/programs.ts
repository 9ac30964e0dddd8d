import { spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { NightshiftError } from '../../../model/errors.ts'

interface ProgramOptions {
  readonly signal: AbortSignal
  readonly cwd?: string
  readonly env?: Readonly<Record<string, string>>
  /** called for each line of output */
  readonly onLine?: (line: string) => void
}

interface ToolResult {
  readonly code: number
  readonly stdout: string
  /** last lines of stdout and stderr */
  readonly tail: string
}

const MAX_OUTPUT_CHARS = 16 * 1024 * 1024
const TAIL_LINES = 12

/** npm loads code from /tmp/node-compile-cache, which another user could poison. */
export const WITHOUT_COMPILE_CACHE = { NODE_DISABLE_COMPILE_CACHE: '1' }

/**
 * Runs a host program to completion. It is killed if this process dies.
 * @throws NS_E_IMAGE if the program is missing, or the abort reason
 */
export async function runTool(
  program: string,
  args: readonly string[],
  { signal, cwd, env = {}, onLine }: ProgramOptions
): Promise<ToolResult> {
  signal.throwIfAborted()
  const child = spawn('setpriv', ['--pdeathsig', 'KILL', program, ...args], {
    cwd,
    env: { ...process.env, LC_ALL: 'C.UTF-8', ...WITHOUT_COMPILE_CACHE, ...env },
    stdio: ['ignore', 'pipe', 'pipe']
  })
  const stop = (): void => {
    child.kill('SIGTERM')
  }
  signal.addEventListener('abort', stop, { once: true })
  const output: string[] = []
  const tail: string[] = []
  let size = 0
  const handleLine = (line: string): void => {
    onLine?.(line)
    tail.push(line)
    if (tail.length > TAIL_LINES) tail.shift()
  }
  createInterface({ input: child.stdout }).on('line', line => {
    size += line.length
    if (size <= MAX_OUTPUT_CHARS) output.push(line)
    handleLine(line)
  })
  createInterface({ input: child.stderr }).on('line', handleLine)
  try {
    const code = await new Promise<number>((resolve, reject) => {
      child.once('error', reject)
      child.once('close', (code: number | null) => resolve(code ?? 1))
    })
    signal.throwIfAborted()
    return { code, stdout: output.join('\n'), tail: tail.join('\n') }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    throw new NightshiftError('NS_E_IMAGE', 'images can be made from packages on Debian and Ubuntu only', {
      remedy: 'make the image there, or with a container engine, and add it with "nightshift image import"',
      cause: error
    })
  } finally {
    signal.removeEventListener('abort', stop)
  }
}

export interface StepOptions extends ProgramOptions {
  /** names the operation in error messages */
  readonly what: string
  readonly remedy?: string
}

/** Like `runTool`, but throws NS_E_IMAGE with the output tail on a non-zero exit. */
export async function runOrThrow(program: string, args: readonly string[], options: StepOptions): Promise<string> {
  const { code, stdout, tail } = await runTool(program, args, options)
  if (code === 0) return stdout
  throw new NightshiftError('NS_E_IMAGE', `${options.what} failed:\n${tail}`, {
    remedy: options.remedy ?? 'check the output above; retry if it was a network error'
  })
}
