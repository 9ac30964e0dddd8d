import { Buffer } from '#buffer'
import { randomBytes } from '#crypto'
import type { Platform } from '../model/block.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Executor, InputFile, Task, TaskIo, TaskOutcome } from '../model/task.ts'

const INPUT = Buffer.from('nightshift')

/** Copies its input; see test/runtime/python-contract.slow.test.ts for what a task may expect. */
const PYTHON_PROGRAM =
  'import os\nopen(os.environ["TASK_RESULTS_DIR"] + "/copy", ' +
  '"wb").write(open(os.environ["TASK_DIR"] + "/data.bin", "rb").read())\n'

/** Copies its input; the source is test/runtime/fixtures/copy.wat. */
const WASM_MODULE =
  'AGFzbQEAAAABHQRgCX9/f39/fn5/fwF/YAR/f39/AX9gAX8AYAAAAooBBBZ3YXNpX3NuYXBzaG90X3ByZXZpZXcxCXBhdGhfb3BlbgAAFndhc2lfc25hcHNob3RfcHJldmlldzEHZmRfcmVhZAABFndhc2lfc25hcHNob3RfcHJldmlldzEIZmRfd3JpdGUAARZ3YXNpX3NuYXBzaG90X3ByZXZpZXcxCXByb2NfZXhpdAACAwIBAwUDAQACBxMCBm1lbW9yeQIABl9zdGFydAAECowBAYkBAEEFQQBBAEEIQQBCAkIAQQBBEBAABEBBChADC0EGQQBBCEEEQQFCwABCAEEAQRQQAARAQQsQAwtBIEGACDYCAANAQSRBgIAENgIAQRAoAgBBIEEBQRgQAQRAQQwQAwtBGCgCAARAQSRBGCgCADYCAEEUKAIAQSBBAUEcEAIEQEENEAMLDAELCwsLEgEAQQALDGRhdGEuYmluY29weQ=='

export type WasmPlatform = Extract<Platform, 'python-wasm' | 'wasm'>

/**
 * Runs a real task whose program copies `data.bin` to a result named `copy`.
 *
 * @param program the bundle's only file, which is also its entrypoint
 * @returns undefined when the result is that copy
 */
export async function selfTestFailure(
  run: (task: Task, io: TaskIo) => Promise<TaskOutcome>,
  platform: Platform,
  program: InputFile,
  signal: AbortSignal
): Promise<{ readonly message: string; readonly stderr: string; readonly exitCode?: number } | undefined> {
  const results = new Map<string, Buffer>()
  const outcome = await run(copyTask(platform, program), {
    signal,
    collect: async file => {
      const pieces: Uint8Array[] = []
      for await (const piece of file.data) pieces.push(piece)
      results.set(file.path, Buffer.concat(pieces))
    }
  })
  if (!outcome.ok) {
    signal.throwIfAborted()
    const { message, exitCode, logs } = outcome
    return { message, stderr: logs.stderr, ...(exitCode === undefined ? {} : { exitCode }) }
  }
  if (results.size === 1 && results.get('copy')?.equals(INPUT) === true) return undefined
  return { message: 'the self-test output differs from its input', stderr: '' }
}

/**
 * The self-test of a platform that is built in.
 * @throws NS_E_PLATFORM when this machine cannot run the program
 */
export async function selfTest(
  executor: Executor,
  signal: AbortSignal,
  program = builtInProgram(executor.platform)
): Promise<void> {
  const { platform } = executor
  const failure = await selfTestFailure((task, io) => executor.run(task, io), platform, program, signal).catch(
    (error: unknown) => ({ message: errorMessage(error), stderr: '' })
  )
  if (failure === undefined) return
  const why = `${failure.message}${failure.stderr === '' ? '' : `\n${failure.stderr}`}`
  throw new NightshiftError('NS_E_PLATFORM', `This machine cannot run ${platform} tasks: ${why}`, {
    remedy: `Leave ${platform} out of this worker's platforms, or repair the cause and start the worker again.`
  })
}

function builtInProgram(platform: Platform): InputFile {
  return platform === 'wasm'
    ? inMemory('main.wasm', Buffer.from(WASM_MODULE, 'base64'))
    : inMemory('main.py', Buffer.from(PYTHON_PROGRAM))
}

function copyTask(platform: Platform, program: InputFile): Task {
  return {
    id: `self-test-${Buffer.from(randomBytes(16)).toString('hex')}`,
    kind: 'app',
    platform,
    entrypoint: program.path,
    bundle: [program],
    bundleKey: 'self-test',
    input: { directory: 'TASK_DIR', files: [inMemory('data.bin', INPUT)] },
    output: 'TASK_RESULTS_DIR',
    env: {},
    limits: { wallMs: 30_000, memoryMiB: 256, outputBytes: 1024 * 1024, outputFiles: 16, logBytes: 16 * 1024 }
  }
}

export function inMemory(path: string, content: Uint8Array): InputFile {
  return { path, size: content.byteLength, content }
}
