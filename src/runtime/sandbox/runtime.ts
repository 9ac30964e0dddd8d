import { randomUUID } from 'node:crypto'
import { existsSync, realpathSync } from 'node:fs'
import { cp, mkdir, readdir, readFile, rename, rm, stat, utimes, writeFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { basename, dirname, join } from 'node:path'
import { crc32 } from 'node:zlib'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { DAY_MS } from '../../model/units.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { builtProgram, PACKAGE_ROOT } from '../../util/program-files.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'

export type RunnerKind = 'python-runner' | 'wasm-runner'

/** The programs that run inside a sandbox. */
export interface Runtime {
  /** common ancestor of the paths below */
  readonly base: string
  readonly dirs: readonly string[]
  readonly entry: string
  /** the package.json that says the built files are ES modules */
  readonly manifest: string
  /** why the copy is no longer safe to run: another user's programs and symlinks could expose any file */
  readonly loss?: () => string | undefined
}

const pinned = new Map<RunnerKind, Promise<Runtime>>()

/**
 * Returns a pinned copy of a runner's files, because an upgrade replaces the package under a running node that still
 * starts sandboxes.
 */
export async function runtimeOf(kind: RunnerKind, log: (message: string) => void): Promise<Runtime> {
  const known = pinned.getOrInsertComputed(kind, () => pinRuntime(kind, log))
  return await known.catch((error: unknown) => {
    pinned.delete(kind)
    throw error
  })
}

/** Pins all runners now, in case the package is upgraded before the first task. */
export async function pinRuntimes(log: (message: string) => void): Promise<void> {
  for (const kind of ['wasm-runner', 'python-runner'] as const) await runtimeOf(kind, log)
}

async function pinRuntime(kind: RunnerKind, log: (message: string) => void): Promise<Runtime> {
  const parts = partsOf(kind)
  const dir = join(cacheDirectory(), `${PREFIX}${await hashOf(parts)}`)
  try {
    await copyOnce(parts, dir)
    touchDaily(dir)
    return runtimeIn(dir, kind, parts)
  } catch (error) {
    log(
      `The sandbox programs run from the installed package, because ${dir} cannot be written: ` +
        `${errorMessage(error)}. Stop this node before an upgrade.`
    )
    return installedRuntime(kind, parts)
  }
}

/** A package directory and its path in the copy. */
interface Part {
  readonly from: string
  readonly to: string
}

function partsOf(kind: RunnerKind): readonly Part[] {
  const programs = { from: dirname(installedEntry(kind)), to: 'runner' }
  if (kind === 'wasm-runner') return [programs]
  const manifest = createRequire(import.meta.url).resolve('pyodide/package.json')
  return [programs, { from: dirname(realpathSync(manifest)), to: 'node_modules/pyodide' }]
}

function runtimeIn(base: string, kind: RunnerKind, parts: readonly Part[]): Runtime {
  return {
    base,
    dirs: parts.map(({ to }) => join(base, to)),
    entry: join(base, 'runner', `${kind}.js`),
    manifest: join(base, 'package.json'),
    loss: new RootedDir(base).ownerChangeCheck()
  }
}

function installedRuntime(kind: RunnerKind, parts: readonly Part[]): Runtime {
  const entry = installedEntry(kind)
  const manifest = join(PACKAGE_ROOT, 'package.json')
  const dirs = parts.map(({ from }) => from)
  return { base: commonAncestor([manifest, ...dirs]), dirs, entry, manifest }
}

const PREFIX = 'runtime-'
const UNNEEDED = /\.(map|html|md|d\.ts)$/

/** Safe across concurrent processes. Replaces a corrupt copy. */
async function copyOnce(parts: readonly Part[], dir: string): Promise<void> {
  const copied = parts.map(({ to }) => ({ from: join(dir, to), to }))
  const isIntact = async (): Promise<boolean> =>
    existsSync(join(dir, 'package.json')) && dir.endsWith(await hashOf(copied).catch(() => 'damaged'))
  if (await isIntact()) return
  const staging = `${dir}.${randomUUID()}.part`
  try {
    await mkdir(staging, { recursive: true, mode: 0o700 })
    for (const { from, to } of parts)
      await cp(from, join(staging, to), { recursive: true, filter: path => !UNNEEDED.test(path) })
    await writeFile(join(staging, 'package.json'), '{ "type": "module" }')
    // another process may have installed its copy meanwhile, and be using it
    if (existsSync(dir) && !(await isIntact())) await rm(dir, { recursive: true, force: true })
    await rename(staging, dir).catch(async (error: unknown) => {
      if (!(await isIntact())) throw error
    })
    await removeUnused()
  } finally {
    await rm(staging, { recursive: true, force: true })
  }
}

/** Tells versions and damaged copies apart. A cryptographic hash would delay each node's first task. */
async function hashOf(parts: readonly Part[]): Promise<string> {
  let [sum, bytes] = [0, 0]
  for (const { from, to } of parts) {
    const entries = await readdir(from, { recursive: true, withFileTypes: true })
    const files = entries.filter(entry => entry.isFile()).map(entry => join(entry.parentPath, entry.name))
    for (const file of files.filter(path => !UNNEEDED.test(path)).sort()) {
      const content = await readFile(file)
      sum = crc32(content, crc32(`${to}${file.slice(from.length)}\0`, sum))
      bytes += content.length
    }
  }
  return [sum, bytes].map(number => number.toString(16).padStart(8, '0')).join('')
}

/** Copies unused for this long are removed. */
const UNUSED_DAYS = 30

/** Marks a copy as used, now and every day. */
function touchDaily(dir: string): void {
  const mark = (): void => {
    const now = new Date()
    // at worst another version removes it in a month
    utimes(dir, now, now).catch(() => undefined)
  }
  mark()
  setInterval(mark, DAY_MS).unref()
}

async function removeUnused(): Promise<void> {
  for (const name of await readdir(cacheDirectory())) {
    if (!name.startsWith(PREFIX)) continue
    const path = join(cacheDirectory(), name)
    const used = await stat(path).catch(() => undefined)
    if (used !== undefined && Date.now() - used.mtimeMs > UNUSED_DAYS * DAY_MS)
      await rm(path, { recursive: true, force: true })
  }
}

function installedEntry(kind: RunnerKind): string {
  const path = builtProgram(`execution/runner/${kind}.js`)
  if (!existsSync(path)) {
    throw new NightshiftError(
      'NS_E_PLATFORM',
      `The runner program ${basename(path)} is missing from this installation.`,
      { remedy: 'Run `npm run build`, or install the package again.' }
    )
  }
  return path
}

function commonAncestor(paths: readonly string[]): string {
  let base = dirname(paths[0] ?? '/')
  while (base !== '/' && !paths.every(path => path.startsWith(`${base}/`))) base = dirname(base)
  return base === '/' ? '' : base
}
