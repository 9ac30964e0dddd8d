import { runMain } from '#runner-host'
import { comparePaths } from '../../model/paths.ts'
import { APP_DIR } from '../task-layout.ts'
import { Channel } from './channel.ts'
import { withLogWriters } from './log-writer.ts'
import { decodeCheckpoint } from './checkpoints.ts'
import { keepByteOrderMarks } from './preserve-bom.ts'
import { type DoneReport, FRAME, type PlacedFile, type StopKind, type TaskHeader } from './messages.ts'
import { type Files, startReport } from './results.ts'
import { commandProblem, runModule } from './wasi.ts'
import { capModule, ModuleRefused } from './wasm-module.ts'

interface Bundle {
  readonly files: Files
  /** compiled modules, by memory limit and entrypoint */
  readonly modules: Map<string, WebAssembly.Module | Refusal>
}

interface Refusal {
  readonly stop: StopKind
  readonly message: string
}

/** Entry point of a WebAssembly runner. Runs one app's tasks in fresh instances until the node closes the pipe. */
function main(): void {
  keepByteOrderMarks()
  const channel = new Channel()
  let bundle: Bundle | undefined
  channel.send(FRAME.ready, new Uint8Array(0), true)
  for (let task = channel.nextTask(); task !== undefined; task = channel.nextTask()) {
    if (task.bundle !== undefined) bundle = { files: receive(channel, task.bundle), modules: new Map() }
    const files = receive(channel, task.files)
    const saved =
      task.checkpointSize === undefined ? undefined : decodeCheckpoint(channel.fileBytes(task.checkpointSize))
    if (bundle === undefined) throw new Error('the node believes this runner holds a bundle that it does not')
    channel.sendDone(runTask(channel, task, bundle, files, saved))
  }
}

function runTask(
  channel: Channel,
  task: TaskHeader,
  bundle: Bundle,
  files: Files,
  saved: Files | undefined
): DoneReport {
  const report = startReport()
  const module = compiled(bundle, task)
  if (!(module instanceof WebAssembly.Module)) return report({ exit: 126, ...module })
  const { results, ...end } = withLogWriters(channel, task.limits.logBytes, (stdout, stderr) =>
    runModule(module, task, bundle.files, files, stdout, stderr, saved && { saved, channel })
  )
  for (const [path, bytes] of results) channel.sendFile(path, bytes)
  return report(end)
}

function compiled(bundle: Bundle, task: TaskHeader): WebAssembly.Module | Refusal {
  const key = `${task.limits.memoryBytes} ${task.entrypoint}`
  const known = bundle.modules.get(key)
  if (known !== undefined) return known
  const made = compile(bundle, task)
  bundle.modules.set(key, made)
  return made
}

function compile(bundle: Bundle, task: TaskHeader): WebAssembly.Module | Refusal {
  const bytes = bundle.files.find(([path]) => path === `${APP_DIR}/${task.entrypoint}`)?.[1]
  if (bytes === undefined) return { stop: 'entrypoint', message: 'is not in the bundle' }
  try {
    const module = new WebAssembly.Module(capModule(bytes, task.limits.memoryBytes))
    const problem = commandProblem(module)
    return problem === undefined ? module : { stop: 'entrypoint', message: problem }
  } catch (error) {
    if (error instanceof ModuleRefused && error.reason === 'memory') return { stop: 'memory', message: error.message }
    return { stop: 'entrypoint', message: (error as Error).message }
  }
}

/** Sorted, or the first job to send an app would control the directory order for later jobs. */
function receive(channel: Channel, files: readonly PlacedFile[]): Files {
  return files.map(([path, size]) => [path, channel.fileBytes(size)] as const).sort(([a], [b]) => comparePaths(a, b))
}

runMain(main)
