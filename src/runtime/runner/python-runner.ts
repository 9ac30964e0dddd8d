import { runMain } from '#runner-host'
import { CHECKPOINT_EXIT_CODE } from '../../model/checkpoint.ts'
import { APP_DIR, CHECKPOINT_DIR } from '../task-layout.ts'
import { Channel } from './channel.ts'
import { withLogWriters } from './log-writer.ts'
import { CheckpointSender, decodeCheckpoint } from './checkpoints.ts'
import { keepByteOrderMarks } from './preserve-bom.ts'
import { lockDown } from './lockdown.ts'
import { type DoneReport, FRAME, FRAME_MAX, type TaskHeader } from './messages.ts'
import { FileQuota, useNullPrototypeDirs, resultFiles, watchDirectory } from './python-files.ts'
import { type Interpreter, startInterpreter, takeSnapshot } from './python-interpreter.ts'
import { startReport } from './results.ts'

/**
 * Entry point of a Python runner. In the mode `serve` it runs one task, and in the mode `snapshot` it sends a memory
 * snapshot.
 */
async function main([mode, snapshotPath]: readonly string[]): Promise<void> {
  keepByteOrderMarks()
  const channel = new Channel()
  if (mode === 'snapshot') {
    const snapshot = await takeSnapshot()
    for (let at = 0; at < snapshot.byteLength; at += FRAME_MAX)
      channel.send(FRAME.snapshot, snapshot.subarray(at, at + FRAME_MAX), false)
    channel.send(FRAME.snapshot, new Uint8Array(0), true)
    return
  }
  const interpreter = await startInterpreter(snapshotPath)
  useNullPrototypeDirs(interpreter.fs)
  const capMemory = memoryCap()
  lockDown()
  channel.send(FRAME.ready, new Uint8Array(0), true)
  const task = channel.nextTask()
  if (task !== undefined) channel.sendDone(runTask(interpreter, capMemory, channel, task))
}

function runTask(
  interpreter: Interpreter,
  capMemory: (limit: number, fileBytes: () => number) => void,
  channel: Channel,
  task: TaskHeader
): DoneReport {
  const report = startReport()
  writeTaskFiles(interpreter, channel, task)
  const checkpoints = task.checkpointSize === undefined ? undefined : watchCheckpoints(interpreter, channel, task)
  // from here on, a crash is attributed to the app
  channel.send(FRAME.begun, new Uint8Array(0), true)
  const quota = new FileQuota(interpreter.fs, task.limits, task.outputDir, interpreter.memoryBytes)
  capMemory(task.limits.memoryBytes, () => quota.fileBytes)
  let end: { exit: number; memory: boolean }
  try {
    end = withLogWriters(channel, task.limits.logBytes, (stdout, stderr) => {
      interpreter.onOutput(stdout, stderr)
      return interpreter.run(task.entrypoint, task.env)
    })
  } catch (error) {
    const status = (error as { status?: unknown }).status
    if (typeof status !== 'number')
      return report({ exit: 134, stop: quota.exceeded ?? 'trap', message: describe(error) })
    end = { exit: status, memory: false }
  }
  if (quota.exceeded !== undefined) return report({ exit: end.exit, stop: quota.exceeded })
  if (end.exit === CHECKPOINT_EXIT_CODE) checkpoints?.send()
  if (end.exit !== 0) return report(end.memory ? { exit: end.exit, stop: 'memory' } : { exit: end.exit })
  const results = resultFiles(interpreter.fs, task.outputDir, task.limits)
  if ('stop' in results) return report({ exit: 0, ...results })
  for (const [path, bytes] of results.files) channel.sendFile(path, bytes)
  return report({ exit: 0 })
}

/** Writes the task's files into the interpreter's file system. The app directory is read-only. */
function writeTaskFiles({ fs }: Interpreter, channel: Channel, task: TaskHeader): void {
  // read everything first so that the node's timer starts: crafted names can take hours to create
  const files = [...(task.bundle ?? []), ...task.files].map(([path, size]) => [path, channel.fileBytes(size)] as const)
  if (task.checkpointSize !== undefined) {
    const saved = decodeCheckpoint(channel.fileBytes(task.checkpointSize))
    for (const [path, bytes] of saved) files.push([`${CHECKPOINT_DIR}/${path}`, bytes])
    fs.mkdirTree(CHECKPOINT_DIR)
  }
  const dirs = new Set<string>([APP_DIR])
  for (const directory of [APP_DIR, task.outputDir, ...task.directories]) fs.mkdirTree(directory)
  for (const [path, bytes] of files) {
    const dir = path.slice(0, path.lastIndexOf('/'))
    if (!dirs.has(dir)) {
      fs.mkdirTree(dir)
      dirs.add(dir)
    }
    fs.writeFile(path, bytes, { canOwn: true })
    if (path.startsWith(`${APP_DIR}/`)) fs.chmod(path, 0o444)
  }
  for (const dir of dirs) if (dir === APP_DIR || dir.startsWith(`${APP_DIR}/`)) fs.chmod(dir, 0o555)
}

function watchCheckpoints({ fs }: Interpreter, channel: Channel, task: TaskHeader): CheckpointSender {
  const sender = new CheckpointSender(channel, task.limits, limits => resultFiles(fs, CHECKPOINT_DIR, limits))
  watchDirectory(fs, CHECKPOINT_DIR, () => sender.onChange())
  return sender
}

/** Makes the growth of WebAssembly memory fail beyond a limit, which is set later. The app gets a MemoryError. */
function memoryCap(): (limit: number, fileBytes: () => number) => void {
  let limit = Number.POSITIVE_INFINITY
  let fileBytes = (): number => 0
  const prototype: { grow: (this: WebAssembly.Memory, delta: number) => number } = WebAssembly.Memory.prototype
  const grow = prototype.grow
  prototype.grow = function (delta) {
    if (this.buffer.byteLength + delta * 65536 + fileBytes() > limit)
      throw new RangeError('memory limit of the task reached')
    return grow.call(this, delta)
  }
  return (newLimit, newFileBytes) => {
    limit = newLimit
    fileBytes = newFileBytes
  }
}

function describe(error: unknown): string {
  return error instanceof Error ? `${error.name}: ${error.message}` : String(error)
}

runMain(main)
