import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import { parseByc } from '../model/bytechip.ts'
import { errorMessage } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { isObject, tryParseJson } from '../util/json.ts'
import type { PriceResponse, PriceRequest } from './pricing.ts'

/** Limits on a script's stdout and retained stderr, in characters. */
const MAX_STDOUT = 16 * 1024
const MAX_STDERR = 1024
/** Maximum length of a script's refusal reason. */
const MAX_REASON_CHARS = Math.min(500, LIMITS.reasonChars)

/**
 * Runs the owner's price script. It reads the job as JSON on stdin and prints `{"price": 0.5}` (ByteChips) or `{"no":
 * "why"}`. Its process group is killed on timeout or abort; on Linux, `timeout` enforces that even if this process
 * dies. Never rejects: errors become a `failed` result.
 */
export async function runPriceScript(
  { command, timeoutMs, job }: PriceRequest,
  signal: AbortSignal
): Promise<PriceResponse> {
  // only the short options are portable
  const [program = '', ...args] =
    process.platform === 'linux'
      ? ['timeout', '-s', 'KILL', String(Math.ceil(timeoutMs / 1000) + 1), ...command]
      : command
  return await new Promise(resolve => {
    let child: ChildProcessWithoutNullStreams
    try {
      // own process group, so that its children die with it; cwd is / because Python imports from the working
      // directory
      child = spawn(program, args, { cwd: '/', stdio: ['pipe', 'pipe', 'pipe'], detached: true })
    } catch (error) {
      resolve({ kind: 'failed', why: `it could not be started: ${errorMessage(error)}` })
      return
    }
    let out = ''
    let stderrTail = ''
    let ended = false
    const end = (response: PriceResponse): void => {
      if (ended) return
      ended = true
      clearTimeout(timer)
      signal.removeEventListener('abort', onAbort)
      killGroup(child.pid)
      resolve(response)
    }
    const onAbort = (): void => end({ kind: 'failed', why: 'the worker is shutting down' })
    const timer = setTimeout(() => end({ kind: 'failed', why: `it took longer than ${timeoutMs} ms` }), timeoutMs)
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
    child.once('error', error => end({ kind: 'failed', why: `it could not be started: ${errorMessage(error)}` }))
    // the spawn failed; without free descriptors there are not even pipes
    if (child.pid === undefined) return
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      out += text
      if (out.length > MAX_STDOUT) end({ kind: 'failed', why: `it printed more than ${MAX_STDOUT} characters` })
    })
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      stderrTail = (stderrTail + text).slice(-MAX_STDERR)
    })
    // the script need not read its stdin
    child.stdin.on('error', () => undefined)
    child.stdin.end(job + '\n')
    child.once('close', (code, killedBy) => {
      if (code === 0) return end(parsePriceOutput(out))
      const status = code === null ? String(killedBy) : `code ${code}`
      end({ kind: 'failed', why: `it ended with ${status}${stderrTail === '' ? '' : `: ${stderrTail.trim()}`}` })
    })
  })
}

export function parsePriceOutput(text: string): PriceResponse {
  const value = tryParseJson(text)
  const start = JSON.stringify(text.slice(0, 100))
  if (value === undefined) return { kind: 'failed', why: `its output is not JSON: ${start}` }
  const { price, no } = isObject(value) ? value : {}
  if (typeof no === 'string' && price === undefined) return { kind: 'no', why: no.slice(0, MAX_REASON_CHARS) }
  if (no === undefined && (typeof price === 'string' || (typeof price === 'number' && price >= 0))) {
    try {
      return { kind: 'price', price: parseByc(typeof price === 'number' ? price.toFixed(9) : price) }
    } catch (error) {
      return { kind: 'failed', why: errorMessage(error) }
    }
  }
  return { kind: 'failed', why: `its output is neither {"price": …} nor {"no": …}: ${start}` }
}

function killGroup(pid: number | undefined): void {
  if (pid === undefined) return
  try {
    process.kill(-pid, 'SIGKILL')
  } catch (error) {
    // already exited, or being reaped
    if (!['ESRCH', 'EPERM'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error
  }
}
