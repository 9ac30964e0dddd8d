import { type ChildProcess, type SerializationType, spawn } from 'node:child_process'
import { existsSync, readFileSync, realpathSync } from 'node:fs'
import { dirname, join, sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import { tryReadText } from './try-read.ts'

/** The package root. The build bundles sources, so paths must not depend on a module's location. */
export const PACKAGE_ROOT = findPackageRoot(fileURLToPath(import.meta.url))

export const VERSION = (JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package.json'), 'utf8')) as { version: string })
  .version

/** The commit of this build. Undefined if it was made outside a git checkout. */
export function builtCommit(): string | undefined {
  return tryReadText(builtProgram('static/commit')) || undefined
}

/** The version, with the commit as its build metadata: `0.4.0+1d3daaf0`. */
export function fullVersion(): string {
  const commit = builtCommit()
  return commit === undefined ? VERSION : `${VERSION}+${commit}`
}

/** Path of a bundled entry point, even when running from source. */
export function builtProgram(name: string): string {
  return join(PACKAGE_ROOT, 'dist', name)
}

const texts = new Map<string, Buffer>()

/** The source of a bundled entry point, cached so that a running node is unaffected by an upgrade. */
export function cachedProgramSource(name: string): Buffer {
  return texts.getOrInsertComputed(name, () => readFileSync(builtProgram(name)))
}

/** Spawns a cached program with only an IPC channel. The caller must handle its errors. */
export function spawnCachedProgram(
  name: string,
  nodeOptions: readonly string[],
  args: readonly string[] = [],
  serialization: SerializationType = 'json'
): ChildProcess {
  const text = cachedProgramSource(name)
  const child = spawn(process.execPath, [...nodeOptions, '--input-type=module', '-', ...args], {
    // Any other directory may be deleted, which keeps worker threads from starting.
    cwd: sep,
    // Only the parent handles Ctrl-C.
    detached: true,
    env: {},
    serialization,
    stdio: ['pipe', 'ignore', 'ignore', 'ipc']
  })
  // A write error means that the child exited, which is reported separately.
  child.stdin?.on('error', () => undefined).end(text)
  return child
}

function findPackageRoot(file: string): string {
  let dir = dirname(realpathSync(file))
  while (!existsSync(join(dir, 'package.json')) && dir !== dirname(dir)) dir = dirname(dir)
  return dir
}
