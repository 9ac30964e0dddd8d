import type { PyodideAPI } from 'pyodide'
import { type LoadOptions, loadPython, readSnapshot } from '#python-host'
import { APP_DIR } from '../task-layout.ts'
import HARNESS from './harness.py'
import type { EmscriptenFs } from './python-files.ts'
import { BYTECODE_FILE, PREPARE, PYTHON_PACKAGES_DIR } from './python-harness.ts'

/** CPython in WebAssembly, ready for one task. */
export interface Interpreter {
  readonly fs: EmscriptenFs
  /** Runs a script in the app directory. `memory` is true if it ran out of memory. */
  run: (entrypoint: string, env: Readonly<Record<string, string>>) => { exit: number; memory: boolean }
  /** Sets the receivers of the app's output. */
  onOutput: (stdout: (bytes: Uint8Array) => void, stderr: (bytes: Uint8Array) => void) => void
  /** size of the WebAssembly memory */
  memoryBytes: () => number
}

/** Starts an interpreter from a snapshot, or the slow way without one. */
export async function startInterpreter(snapshotPath: string | undefined): Promise<Interpreter> {
  if (snapshotPath !== undefined) {
    try {
      return seal(await loadPython({ ...BASE, _loadSnapshot: await readSnapshot(snapshotPath) }))
    } catch {
      // fall back to a cold start
    }
  }
  return seal(await coldStart(BASE))
}

export async function takeSnapshot(): Promise<Uint8Array> {
  return (await coldStart({ ...BASE, _makeSnapshot: true })).makeMemorySnapshot()
}

async function coldStart(options: LoadOptions): Promise<PyodideAPI> {
  const python = await loadPython(options)
  python.runPython(PREPARE)
  python.runPython(HARNESS)
  return python
}

/** The environment of every interpreter. Hash order and time zone must not differ between runs. */
const BASE: LoadOptions = {
  jsglobals: {},
  stdin: () => null,
  // writes to /dev/tty would reach our stdout, which the node parses as frames
  stdout: () => undefined,
  // flooding /dev/tty1 would kill this process, which is blamed on the node
  stderr: () => undefined,
  env: {
    HOME: '/tmp',
    PYTHONHASHSEED: '0',
    PYTHONINSPECT: '',
    PYTHONDONTWRITEBYTECODE: '1',
    TZ: 'UTC',
    LANG: 'C.UTF-8'
  }
}

/** Pyodide APIs to remove: sockets, host files, package downloads, and the bootstrap that would restore them. */
const UNSAFE_APIS = [
  'finalizeBootstrap',
  'initializeNodeSockFS',
  'install',
  'loadBinaryFile',
  'loadDynlib',
  'package_loader',
  'packageManager',
  'public_api'
]

interface Internals {
  readonly _api: object
  readonly FS: EmscriptenFs
  readonly _module: { readonly HEAP8: Uint8Array }
}

/** The globals of harness.py. `prepare` returns its `run`. */
interface Harness {
  get: (name: 'prepare') => () => (...args: readonly string[]) => string
}

function seal(python: PyodideAPI): Interpreter {
  python.unregisterJsModule('js')
  python.unregisterJsModule('pyodide_js')
  const run = (python.globals as unknown as Harness).get('prepare')()
  python.setStdin({ stdin: () => null })
  const internals = python as unknown as Internals
  for (const name of UNSAFE_APIS) Reflect.deleteProperty(internals._api, name)
  // One of the other file systems can access this process's descriptors. Empty each object, since there are several
  // references to it.
  for (const [name, system] of Object.entries(internals.FS.filesystems))
    if (name !== 'MEMFS') for (const key of Object.keys(system)) Reflect.deleteProperty(system, key)
  return {
    fs: internals.FS,
    run: (entrypoint, env) => {
      const [exit, memory] = run(APP_DIR, PYTHON_PACKAGES_DIR, BYTECODE_FILE, entrypoint, JSON.stringify(env)).split(
        ' '
      )
      return { exit: Number(exit), memory: memory === '1' }
    },
    onOutput: (stdout, stderr) => {
      python.setStdout({ write: writer(stdout), isatty: false })
      python.setStderr({ write: writer(stderr), isatty: false })
    },
    memoryBytes: () => internals._module.HEAP8.byteLength
  }
}

function writer(sink: (bytes: Uint8Array) => void): (bytes: Uint8Array) => number {
  return bytes => {
    sink(bytes)
    return bytes.byteLength
  }
}
