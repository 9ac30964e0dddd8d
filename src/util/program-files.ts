import { type ChildProcess, type SerializationType, spawn } from 'node:child_process'
import { existsSync, readFileSync, realpathSync } from 'node:fs'
import { dirname, join, sep } from 'node:path'
import { fileURLToPath } from 'node:url'

/**
 * The folder of this program, with its package.json. The build joins source files, so that no path may depend on where
 * one of them lies.
 */
export const PROGRAM_FOLDER = folderWithPackage(fileURLToPath(import.meta.url))

/** Of this program. */
export const VERSION = (JSON.parse(readFileSync(join(PROGRAM_FOLDER, 'package.json'), 'utf8')) as { version: string })
  .version

/** A built program that runs as a process of its own, also when this file runs from its source. */
export function builtProgram(name: string): string {
  return join(PROGRAM_FOLDER, 'dist', name)
}

const texts = new Map<string, Buffer>()

/** The text of a built program. It stays in memory, so that a node has it when an upgrade has replaced the file. */
export function heldProgram(name: string): Buffer {
  const text = texts.get(name) ?? readFileSync(builtProgram(name))
  texts.set(name, text)
  return text
}

/** Starts a held program as a process that talks by messages only. The caller listens for its errors. */
export function startHeldProgram(
  name: string,
  nodeOptions: readonly string[],
  args: readonly string[] = [],
  serialization: SerializationType = 'json'
): ChildProcess {
  const text = heldProgram(name)
  const child = spawn(process.execPath, [...nodeOptions, '--input-type=module', '-', ...args], {
    // other folders may be gone, and then no thread starts
    cwd: sep,
    // Ctrl-C is for the node
    detached: true,
    env: {},
    serialization,
    stdio: ['pipe', 'ignore', 'ignore', 'ipc']
  })
  // where the text cannot be sent the process has ended, which says why
  child.stdin?.on('error', () => undefined).end(text)
  return child
}

function folderWithPackage(file: string): string {
  let folder = dirname(realpathSync(file))
  while (!existsSync(join(folder, 'package.json')) && folder !== dirname(folder)) folder = dirname(folder)
  return folder
}
