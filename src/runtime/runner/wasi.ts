import { ConsoleStdout, Directory, Fd, Inode, WASI, WASIProcExit } from '@bjorn3/browser_wasi_shim'
import { CHECKPOINT_EXIT_CODE } from '../../model/checkpoint.ts'
import { APP_DIR, CHECKPOINT_DIR } from '../task-layout.ts'
import type { Channel } from './channel.ts'
import { CheckpointSender } from './checkpoints.ts'
import type { RunnerLimits, StopKind, TaskHeader } from './messages.ts'
import { collectFiles, type Files } from './results.ts'
import { ReadonlyDirectory, TaskDirectory, TaskFile, WasiQuota, WritableDirectory } from './wasi-files.ts'

interface WasiEnd {
  readonly exit: number
  readonly stop?: StopKind
  readonly message?: string
  readonly results: Files
}

/** The only module from which a WASI command may import. */
const NAMESPACE = 'wasi_snapshot_preview1'

/** Why a module is not a valid WASI command; undefined if it is. */
export function commandProblem(module: WebAssembly.Module): string | undefined {
  const offered = new WASI([], [], []).wasiImport
  for (const { module: from, name, kind } of WebAssembly.Module.imports(module)) {
    if (from !== NAMESPACE || kind !== 'function' || !Object.hasOwn(offered, name))
      return `imports ${from}.${name} (${kind}), only WASI preview 1 functions are available`
  }
  const exports = new Map(WebAssembly.Module.exports(module).map(({ name, kind }) => [name, kind]))
  if (exports.get('_start') !== 'function') return 'has no _start function, so it is not a WASI command'
  if (exports.get('memory') !== 'memory') return 'does not export its memory as "memory"'
  return undefined
}

/**
 * Runs a fresh instance of a module to its end.
 * @param checkpoints for an app that has them: the files to start with, and where copies go
 */
export function runModule(
  module: WebAssembly.Module,
  task: TaskHeader,
  bundle: Files,
  files: Files,
  stdout: (bytes: Uint8Array) => void,
  stderr: (bytes: Uint8Array) => void,
  checkpoints?: { readonly saved: Files; readonly channel: Channel }
): WasiEnd {
  // the library's global inode counter would be a covert channel between tasks
  Object.assign(Inode, { next_ino: 1n })
  const quota = new WasiQuota(task.limits, totalBytes(bundle) + totalBytes(files))
  const output = new WritableDirectory(new Map(), quota)
  const state = checkpoints && writableTree(checkpoints.saved, quota)
  const app = tree(bundle, APP_DIR)
  const inputs = task.directories
    .filter(path => path !== task.outputDir)
    .map(path => new TaskDirectory(tree(files, path), path))
  const env: TaskHeader['env'] = Object.assign(task.env, { PWD: APP_DIR })
  const host = new WASI(
    [task.entrypoint],
    Object.keys(env).map(name => `${name}=${env[name]}`),
    [
      new EmptyInput(),
      new ConsoleStdout(stdout),
      new ConsoleStdout(stderr),
      new TaskDirectory(app, '.'),
      new TaskDirectory(app, APP_DIR),
      ...inputs,
      new TaskDirectory(output, task.outputDir),
      ...(state === undefined ? [] : [new TaskDirectory(state, CHECKPOINT_DIR)])
    ],
    { debug: false }
  )
  const sender = state && watchCheckpoints(host, state, checkpoints.channel, task.limits)
  let memory: WebAssembly.Memory | undefined
  quota.memoryBytes = () => memory?.buffer.byteLength ?? 0
  try {
    const calls = task.limits.memoryBytes > 2 ** 31 ? unsigned(host.wasiImport) : host.wasiImport
    const instance = new WebAssembly.Instance(module, { [NAMESPACE]: calls })
    memory = instance.exports['memory'] as WebAssembly.Memory
    // the module declares its imports' types, so this may not be a number
    const exit = Number(start(host, instance))
    if (quota.exceeded !== undefined) return { exit, stop: quota.exceeded, results: [] }
    if (exit === CHECKPOINT_EXIT_CODE && sender !== undefined) {
      sender.send()
      return { exit, results: [] }
    }
    if (exit !== 0) return { exit, ...memoryStop(quota.memoryBytes(), task.limits), results: [] }
    const results = collectFiles(output.contents, readInode, task.limits)
    return 'stop' in results ? { exit, ...results, results: [] } : { exit, results: results.files }
  } catch (error) {
    const stop = quota.exceeded ?? memoryStop(quota.memoryBytes(), task.limits).stop ?? 'trap'
    return { exit: 134, stop, message: describe(error), results: [] }
  }
}

/** Descriptors do not say which directory they are in, so every close and rename counts as a change. */
function watchCheckpoints(
  { wasiImport }: WASI,
  state: Directory,
  channel: Channel,
  limits: RunnerLimits
): CheckpointSender {
  const sender = new CheckpointSender(channel, limits, within => collectFiles(state.contents, readInode, within))
  for (const name of ['fd_close', 'path_rename']) {
    const call = wasiImport[name]
    wasiImport[name] = (...args: unknown[]) => {
      const errno = call?.(...args)
      sender.onChange()
      return errno
    }
  }
  return sender
}

function writableTree(files: Files, quota: WasiQuota): WritableDirectory {
  for (const [, bytes] of files) quota.admit(bytes.byteLength)
  return treeOf(files, () => new WritableDirectory(new Map(), quota), quota)
}

/** @param quota absent for read-only files */
function treeOf<Dir extends Directory>(files: Files, newDirectory: () => Dir, quota?: WasiQuota): Dir {
  const top = newDirectory()
  for (const [path, bytes] of files) {
    const parts = path.split('/')
    let dir: Directory = top
    for (const part of parts.slice(0, -1)) {
      const next = dir.contents.get(part) ?? newDirectory()
      dir.contents.set(part, next)
      dir = next as Directory
    }
    dir.contents.set(parts.at(-1) ?? '', new TaskFile(bytes, quota))
  }
  return top
}

/**
 * Pointers from 2 GiB up arrive as negative numbers, which the library would index from the end of memory. Only
 * applied to tasks that large, because it slows every call.
 */
function unsigned(calls: WASI['wasiImport']): WASI['wasiImport'] {
  for (const [name, call] of Object.entries(calls))
    calls[name] = (...args: unknown[]) => call(...args.map(arg => (typeof arg === 'number' ? arg >>> 0 : arg)))
  return calls
}

/** Standard input, which is empty. */
class EmptyInput extends Fd {
  override fd_read(): { ret: number; data: Uint8Array } {
    return { ret: 0, data: new Uint8Array(0) }
  }
}

function start(host: WASI, instance: WebAssembly.Instance): number {
  try {
    return host.start(instance as Parameters<WASI['start']>[0])
  } catch (error) {
    if (error instanceof WASIProcExit) return error.code
    throw error
  }
}

/** A command that fails when its memory is nearly full (15/16) probably ran out of memory. */
function memoryStop(used: number, limits: RunnerLimits): { stop?: 'memory' } {
  return used >= (limits.memoryBytes * 15) / 16 ? { stop: 'memory' } : {}
}

function readInode(inode: Inode): Directory['contents'] | Uint8Array {
  return inode instanceof Directory ? inode.contents : (inode as TaskFile).bytes
}

function tree(files: Files, root: string): ReadonlyDirectory {
  const below = files.filter(([path]) => path.startsWith(`${root}/`))
  const relative = below.map(([path, bytes]) => [path.slice(root.length + 1), bytes] as const)
  return treeOf(relative, () => new ReadonlyDirectory(new Map<string, Inode>()))
}

function totalBytes(files: Files): number {
  return files.reduce((sum, [, content]) => sum + content.byteLength, 0)
}

function describe(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}
