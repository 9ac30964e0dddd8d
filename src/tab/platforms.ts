import { errorMessage } from '../model/errors.ts'
import type { TabNotice } from '../model/tab.ts'
import { FRAME } from '../runtime/runner/messages.ts'
import type { DownloadCache } from './files.ts'
import { FrameExecutor, START_TIMEOUT_MS } from './frame-executor.ts'
import { FrameRunner, type PostToPage, type RunnerProgram } from './frame-runner.ts'
import { TabError } from './messages.ts'

const SNAPSHOT = 'python.snapshot'

export interface Platforms {
  readonly executors: ReadonlyMap<string, FrameExecutor>
  readonly warnings: readonly TabNotice[]
}

/** Loads the runners and tests them. A browser in which Python fails still runs `wasm` apps. */
export async function openPlatforms(
  cache: DownloadCache,
  post: PostToPage,
  slots: number,
  signal: AbortSignal
): Promise<Platforms> {
  const [wasmCode, code, interpreter, library] = await Promise.all([
    cache.download('wasm-runner.js'),
    cache.download('python-runner.js'),
    cache.download('pyodide/pyodide.asm.wasm'),
    cache.download('pyodide/python_stdlib.zip')
  ])
  const wasm = new FrameExecutor('wasm', { code: wasmCode, args: [], files: {} }, post, slots)
  await wasm.selfTest(signal).catch(async (error: unknown) => {
    await cache.clear()
    throw new TabError('BROWSER_UNSUPPORTED', `This browser cannot run tasks; try another. ${errorMessage(error)}`)
  })
  const executors = new Map([['wasm', wasm]])
  keepCompiled(interpreter, post)
  const files = { 'pyodide.asm.wasm': interpreter, 'python_stdlib.zip': library }
  const pythonWith = (snapshot: Blob): FrameExecutor => {
    const program = { code, args: ['serve', SNAPSHOT], files: { ...files, [SNAPSHOT]: snapshot } }
    return new FrameExecutor('python-wasm', program, post, slots)
  }
  try {
    // only a snapshot that has passed the self-test is kept, so later visits need neither
    const snapshot = await cache.derived(SNAPSHOT, async () => {
      const taken = await takeSnapshot({ code, args: ['snapshot'], files }, post)
      await pythonWith(taken).selfTest(signal)
      return taken
    })
    return { executors: executors.set('python-wasm', pythonWith(snapshot)), warnings: [] }
  } catch (error) {
    await cache.clear()
    const message = `Python apps do not run in this browser: ${errorMessage(error)}`
    return { executors, warnings: [{ code: 'PLATFORM_MISSING', message }] }
  }
}

const KEEPER = `onmessage = ({ ports: [port] }) => {
  port.onmessage = async ({ data }) => (self.kept = await WebAssembly.compile(await data.files.module.arrayBuffer()))
}`

/**
 * Holds a module in a frame that runs no app, for as long as the worker lends. Frames cannot pass modules to each
 * other, but V8 shares the machine code of equal modules within a process, and this also keeps that process alive.
 */
function keepCompiled(module: Blob, post: PostToPage): void {
  const program = { title: 'Compiled Python', code: new Blob([KEEPER]), args: [], files: { module } }
  void new FrameRunner(program, post, { onFrame: () => undefined, onExit: () => undefined }).send()
}

/** Reads the memory of a prepared interpreter, from which tasks start ten times faster. */
async function takeSnapshot(program: RunnerProgram, post: PostToPage): Promise<Blob> {
  const pieces: Uint8Array<ArrayBuffer>[] = []
  const taken = Promise.withResolvers<Blob>()
  const runner = new FrameRunner(program, post, {
    onFrame: (kind, payload) => {
      if (kind !== FRAME.snapshot) runner.kill()
      else if (payload.length === 0) taken.resolve(new Blob(pieces))
      else pieces.push(payload as Uint8Array<ArrayBuffer>)
    },
    onExit: ({ stderr }) => taken.reject(new Error(stderr === '' ? 'the interpreter did not start' : stderr))
  })
  const timer = setTimeout(() => runner.kill(), START_TIMEOUT_MS)
  try {
    await runner.send()
    return await taken.promise
  } finally {
    clearTimeout(timer)
    runner.kill()
  }
}
