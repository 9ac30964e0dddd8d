import { createHash } from 'node:crypto'
import { realpathSync } from 'node:fs'
import { copyFile, mkdir } from 'node:fs/promises'
import { homedir } from 'node:os'
import { basename, dirname, join, relative } from 'node:path'
import { tryStat } from '../../fs/entries.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { errorMessage } from '../../model/errors.ts'
import type { PythonInstallation, PythonPin } from '../../model/python-env.ts'
import type { PythonRequest, SnapshotEntry } from '../../protocol/commands.ts'
import { SharedLoad } from '../../util/shared-load.ts'
import { isSameEntry, type SourcedEntry } from '../runtime/staging-area.ts'
import { entryAt } from '../shared/tree.ts'
import type { VenvCache } from './cache.ts'
import { pythonMismatch } from './pins.ts'
import { findInstalled, isExecutableFile, probePython } from './tools.ts'
import { buildWithUv, isLoginRefused } from './uv-build.ts'

const LOGIN_REMEDY =
  'give that machine a login for the index, in its ~/.netrc or in UV_INDEX_NAME_USERNAME and UV_INDEX_NAME_PASSWORD'
const BUILD_REMEDY =
  'record the index and hashes of your packages, as "uv lock" does, or start its worker in a matching environment'

export interface PythonProvision {
  readonly request: PythonRequest
  readonly callerHome: string | undefined
  readonly cache: VenvCache
  /** the worker's */
  readonly env: NodeJS.ProcessEnv
  /** what the job's commands get; on a cluster its PYTHONPATH leads to the packages of loaded modules */
  readonly commandEnv: NodeJS.ProcessEnv
  /** aborts when the job ends */
  readonly signal: AbortSignal
  readonly notify: (message: string) => void
  /** fetches files of the caller, and keeps them while `use` runs */
  readonly withFiles: (
    entries: readonly SnapshotEntry[],
    use: (fetched: readonly SourcedEntry[]) => Promise<unknown>
  ) => Promise<void>
}

/** Finds or builds an installation that matches the caller's. Rejects with the reason and a remedy. */
export async function providePython(job: PythonProvision): Promise<PythonInstallation> {
  const { request, cache, signal } = job
  const needed = request.pins.filter(({ need }) => need !== 'optional').map(releaseOf)
  const archives = request.archives.map(entry => entry.kind === 'file' && entry.key)
  const identity = JSON.stringify([request.interpreter, request.platform, needed, archives])
  const key = createHash('sha256').update(identity).digest('hex').slice(0, 32)
  if (cache.use(key, signal)) {
    // a system upgrade may have removed or replaced its interpreter
    const cached = await tryProbe(join(cache.directory(key), 'venv/bin/python'), job)
    if (cached !== undefined && pythonMismatch(request, cached) === undefined) return cached
    signal.throwIfAborted()
    cache.invalidate(key)
  }
  // not cancelled with the job: after a short one the environment is ready for the next
  return await new SharedLoad(async () => await matchOrBuild(job, key)).wait(signal)
}

/** For a job that cannot be redirected to another interpreter. Rejects unless the one at the caller's path matches. */
export async function checkHardCodedPython(job: PythonProvision): Promise<void> {
  const { request } = job
  const found = await tryProbe(request.executable, job, job.commandEnv)
  const mismatch = found === undefined ? 'no such Python' : pythonMismatch(request, found)
  const unshared = request.files.find(entry => !isSameEntry(entry, entryAt(entry.path, tryStat(entry.path))))
  const problem = mismatch ?? (unshared && `no access to your ${unshared.path}`)
  if (problem !== undefined)
    throw new Error(
      `a script names ${request.hardCoded}, and there it has ${problem}; ` +
        'let the script find Python in PATH, as "#!/usr/bin/env python3" does'
    )
}

/** What identifies a package's code, whichever index delivered it. */
function releaseOf({ name, version, digest, contents }: PythonPin): unknown[] {
  return [name, version, digest, contents]
}

async function matchOrBuild(job: PythonProvision, key: string): Promise<PythonInstallation> {
  const { request, cache, env } = job
  let closest: PythonInstallation | undefined
  for (const executable of candidates(job)) {
    const found = await tryProbe(executable, job, executable === request.executable ? job.commandEnv : undefined)
    if (found?.interpreter !== request.interpreter) continue
    if (pythonMismatch(request, found) === undefined) return found
    closest ??= found
  }
  const problem =
    closest === undefined
      ? `it has no ${request.interpreter}`
      : `its ${closest.executable} has ${pythonMismatch(request, closest)}`
  const [uv] = findInstalled('uv', env)
  if (uv === undefined)
    throw new Error(`${problem}; install uv there, for example with "pipx install uv", and it builds your environment`)
  const earlier = cache.lastFailure?.key === key ? ` (the last attempt failed: ${cache.lastFailure.message})` : ''
  job.notify(`building your Python environment with uv, because ${problem}${earlier}`)
  try {
    const originals = (request.originals ?? []).flatMap(({ files }) => files)
    await job.withFiles([...request.archives, ...originals], async fetched => {
      const sources = new Map(fetched.map(({ path, source = path }) => [path, source]))
      await cache.build(key, async (cwd, signal) => {
        const options = { cwd, env: withoutImportPath(env), signal }
        await mkdir(join(cwd, 'archives'))
        for (const { path } of request.archives)
          await copyFile(sources.get(path) ?? path, join(cwd, 'archives', basename(path)))
        await buildWithUv(request, {
          ...options,
          uv,
          sources,
          cacheDir: cache.downloadsDir,
          base: closest?.baseExecutable
        })
        await removeTree(join(cwd, 'archives'))
        const mismatch = pythonMismatch(request, await probePython(join(cwd, 'venv/bin/python'), options))
        if (mismatch !== undefined) throw new Error(`the index has ${mismatch}`)
      })
    })
  } catch (cause) {
    const remedy = isLoginRefused(cause) ? LOGIN_REMEDY : BUILD_REMEDY
    throw new Error(`uv could not build your Python environment (${errorMessage(cause)}); ${remedy}`, { cause })
  }
  return await probe(join(cache.directory(key), 'venv/bin/python'), job)
}

function candidates({ request: { executable, interpreter }, callerHome = '/', env }: PythonProvision): Set<string> {
  const active = ['VIRTUAL_ENV', 'CONDA_PREFIX'].flatMap(name => env[name] ?? [])
  const paths = [
    executable,
    join(env['HOME'] ?? homedir(), relative(callerHome, executable)),
    ...active.map(prefix => join(prefix, 'bin/python')),
    ...['python3', interpreter.replace(/^c|-/g, '')].flatMap(name => findInstalled(name, env))
  ]
  // a venv is told by the directory of the symlink, not by its target
  const identity = (path: string): string => `${realpathSync(dirname(path))}\0${realpathSync(path)}`
  const existing = paths.filter(isExecutableFile)
  return new Set(existing.filter(path => existing.find(other => identity(other) === identity(path)) === path))
}

async function probe(
  executable: string,
  job: PythonProvision,
  env = withoutImportPath(job.env)
): Promise<PythonInstallation> {
  return await probePython(executable, { cwd: '/', env, signal: job.cache.closed })
}

async function tryProbe(
  executable: string,
  job: PythonProvision,
  env?: NodeJS.ProcessEnv
): Promise<PythonInstallation | undefined> {
  const found = await probe(executable, job, env).catch(() => undefined)
  job.cache.closed.throwIfAborted()
  return found
}

function withoutImportPath(env: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  return { ...env, PYTHONPATH: undefined }
}
