import { createHash, randomUUID } from 'node:crypto'
import { mkdir, open, readdir, readFile, stat, writeFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { lock } from 'proper-lockfile'
import { fileSha256 } from '../../fs/file-hash.ts'
import { moveFile } from '../../fs/replace-file.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { FRAME } from '../runner/messages.ts'
import { type RunnerIsolation, sandboxCommand } from '../sandbox/isolation.ts'
import { RunnerProcess } from '../sandbox/runner-process.ts'
import { runtimeOf } from '../sandbox/runtime.ts'

const MAX_BYTES = 256 * 1024 * 1024
const SNAPSHOT_TIMEOUT_MS = 180_000

/**
 * Returns the path of an interpreter memory snapshot, which makes startup ten times faster. Creates it unless
 * `cacheDir` has an intact one for this runner, Pyodide and Node version. Safe across concurrent processes.
 */
export async function ensureSnapshot(
  cacheDir: string,
  isolation: RunnerIsolation,
  signal: AbortSignal
): Promise<string> {
  await mkdir(cacheDir, { recursive: true, mode: 0o700 })
  const path = join(cacheDir, `python-${await snapshotKey()}.snapshot`)
  if (await isIntact(path)) return path
  const release = await lock(cacheDir, {
    lockfilePath: `${path}.lock`,
    retries: { retries: 600, minTimeout: 100, maxTimeout: 500, factor: 1.2 },
    stale: 20_000
  })
  try {
    signal.throwIfAborted()
    if (await isIntact(path)) return path
    await removeParts(cacheDir)
    await saveSnapshot(path, isolation, signal)
    return path
  } finally {
    await release()
  }
}

export function pyodideVersion(): string {
  return (createRequire(import.meta.url)('pyodide/package.json') as { version: string }).version
}

/** A short hash of everything that a snapshot depends on. */
async function snapshotKey(): Promise<string> {
  const { entry } = await runtimeOf('python-runner', () => undefined)
  return createHash('sha256')
    .update([pyodideVersion(), process.version, process.arch, await fileSha256(entry)].join('\0'))
    .digest('hex')
    .slice(0, 16)
}

async function isIntact(path: string): Promise<boolean> {
  try {
    const wanted = await readFile(`${path}.sha256`, 'utf8')
    if ((await stat(path)).size > MAX_BYTES) return false
    return (await fileSha256(path)) === wanted
  } catch {
    return false
  }
}

/** Removes partial files left by a crash. The caller holds the lock, so none is being written. */
async function removeParts(cacheDir: string): Promise<void> {
  for (const name of await readdir(cacheDir))
    if (/\.snapshot\.[^.]+\.part$/.test(name)) await removeFile(join(cacheDir, name))
}

async function saveSnapshot(path: string, isolation: RunnerIsolation, signal: AbortSignal): Promise<void> {
  const part = `${path}.${randomUUID()}.part`
  const file = await open(part, 'wx', 0o600)
  try {
    const hash = createHash('sha256')
    for (const piece of await takeSnapshot(isolation, signal)) {
      hash.update(piece)
      await file.write(piece)
    }
    await file.sync()
    await file.close()
    await writeFile(`${path}.sha256`, hash.digest('hex'), { mode: 0o600 })
    await moveFile(part, path)
  } catch (error) {
    await file.close().catch(() => undefined)
    await removeFile(part)
    throw error
  }
}

/** Reads the snapshot from a throwaway interpreter. */
async function takeSnapshot(isolation: RunnerIsolation, signal: AbortSignal): Promise<readonly Buffer[]> {
  const pieces: Buffer[] = []
  let bytes = 0
  let isComplete = false
  const runner = new RunnerProcess(await sandboxCommand({ kind: 'python-runner', isolation, args: ['snapshot'] }), {
    onFrame: (kind, payload) => {
      bytes += payload.byteLength
      if (kind !== FRAME.snapshot || bytes > MAX_BYTES) return runner.kill()
      if (payload.byteLength === 0) isComplete = true
      else pieces.push(payload)
    },
    onExit: () => undefined
  })
  const stop = (): void => runner.kill()
  const timer = setTimeout(stop, SNAPSHOT_TIMEOUT_MS)
  signal.addEventListener('abort', stop, { once: true })
  try {
    const exit = await runner.exited
    signal.throwIfAborted()
    if (isComplete) return pieces
    throw new Error(`no memory snapshot of the interpreter could be taken: ${exit.stderr.trim().slice(-500)}`)
  } finally {
    clearTimeout(timer)
    signal.removeEventListener('abort', stop)
  }
}
