import { randomUUID } from 'node:crypto'
import type { Platform } from '../model/block.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Executor, InputFile, Task, TaskIo, TaskOutcome } from '../model/task.ts'

const INPUT = Buffer.from('nightshift')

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
export async function selfTest(executor: Executor, program: InputFile, signal: AbortSignal): Promise<void> {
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

function copyTask(platform: Platform, program: InputFile): Task {
  return {
    id: `self-test-${randomUUID()}`,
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
