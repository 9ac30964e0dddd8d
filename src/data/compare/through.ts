import { createHash } from 'node:crypto'
import type { Difference } from '../../model/comparison.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import type { InputFile, OutputFile, Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { quoted } from '../../model/shell-word.ts'
import { clipText } from './findings.ts'

// A rule's `through` command prints a file in a form that the comparator reads. It runs in the app's sandbox.

export type ComparedFile = InputFile & Pick<FileRef, 'sha256'>

export interface ThroughSandbox {
  /** Runs a task of the app that `asThroughTask` has changed. */
  readonly run: (extraInputs: NonNullable<Task['extraInputs']>, collect: TaskIo['collect']) => Promise<TaskOutcome>
  /** Stores what a command printed until the comparison ends. */
  readonly keep: (file: OutputFile) => Promise<ComparedFile>
}

const ENTRYPOINT = '.nightshift-through.sh'

/** Uses only builtins, since an image may have nothing but sh and the command's tool. */
const SCRIPT = Buffer.from(`print_file() {
  out=$TASK_RESULTS_DIR/$1 command=$2
  set -- "$RESULT_DIR/$3"
  (eval "$command") <"$1" >"$out" 2>"$out.err" || echo "$?" >"$out.status"
}
. "$THROUGH_DIR/commands.sh"
`)

/** The commands read untrusted files, so they get neither the network nor a GPU that the app may have. */
export function asThroughTask(task: Task): Task {
  const { container, host } = task
  const script = { path: ENTRYPOINT, size: SCRIPT.length, content: SCRIPT }
  return {
    ...task,
    entrypoint: ENTRYPOINT,
    bundle: [...task.bundle.filter(({ path }) => path !== ENTRYPOINT), script],
    bundleKey: createHash('sha256').update(task.bundleKey).update(SCRIPT).digest('hex'),
    ...(container === undefined ? {} : { container: { ...container, network: 'none', gpus: [] } }),
    ...(host === undefined ? {} : { host: { ...host, network: 'none', gpus: undefined } })
  }
}

/** What the command printed for a file, or why there is nothing to compare. */
type Printed = ComparedFile | string

const MAX_ERROR_BYTES = 4096

/**
 * Each result has a run of its own: neither can affect how the other is printed, and both have the same path.
 * @throws NS_E_PLATFORM if the sandbox failed, whatever the files
 */
async function printAll(
  sandbox: ThroughSandbox,
  files: readonly ComparedFile[],
  commandOf: (path: string) => string
): Promise<readonly Printed[]> {
  if (files.length === 0) return []
  const lines = files.map(
    ({ path }, i) => `print_file ${i} ${quoted(commandOf(path).replaceAll('{}', '"$1"'))} ${quoted(path)}\n`
  )
  const content = Buffer.from(lines.join(''))
  const [outputs, notes] = [new Map<string, ComparedFile>(), new Map<string, string>()]
  const collect: TaskIo['collect'] = async file => {
    if (/^\d+$/.test(file.path)) return void outputs.set(file.path, await sandbox.keep(file))
    let tail = Buffer.alloc(0)
    for await (const bytes of file.data) tail = Buffer.concat([tail, bytes]).subarray(-MAX_ERROR_BYTES)
    notes.set(file.path, clipText(tail.toString().trim().split('\n').at(-1) ?? ''))
  }
  const outcome = await sandbox.run(
    { RESULT_DIR: files, THROUGH_DIR: [{ path: 'commands.sh', size: content.length, content }] },
    collect
  )
  if (!outcome.ok && outcome.failureClass !== 'app') throw new NightshiftError('NS_E_PLATFORM', outcome.message)
  return files.map(({ path, size }, i) => {
    if (!outcome.ok) return outcome.message
    const [output, status, error] = [outputs.get(`${i}`), notes.get(`${i}.status`), notes.get(`${i}.err`)]
    const reason = error ? `: ${error}` : ''
    if (status !== undefined) return `it exited with ${status}${reason}`
    return output === undefined || (output.size === 0 && size > 0) ? `it printed nothing${reason}` : { ...output, path }
  })
}

export interface PrintedFiles {
  readonly first: readonly ComparedFile[]
  readonly second: readonly ComparedFile[]
  readonly failures: readonly Difference[]
}

/**
 * @param sandbox or the reason why there is none
 * @param second has the paths of `first`, in their order
 */
export async function printThrough(
  sandbox: ThroughSandbox | string,
  first: readonly ComparedFile[],
  second: readonly ComparedFile[],
  commandOf: (path: string) => string
): Promise<PrintedFiles> {
  const print = async (files: readonly ComparedFile[]): Promise<readonly Printed[]> =>
    typeof sandbox === 'string' ? files.map(() => sandbox) : await printAll(sandbox, files, commandOf)
  const [ofFirst, ofSecond] = [await print(first), await print(second)]
  const printed = { first: [] as ComparedFile[], second: [] as ComparedFile[], failures: [] as Difference[] }
  for (const [i, { path }] of first.entries()) {
    const [a = '', b = ''] = [ofFirst[i], ofSecond[i]]
    if (typeof a !== 'string' && typeof b !== 'string') {
      printed.first.push(a)
      printed.second.push(b)
      continue
    }
    const unreadable = typeof a !== 'string' ? 'actual' : typeof b === 'string' ? 'both' : 'expected'
    const which = { expected: 'the first file', actual: 'the second file', both: 'both files' }[unreadable]
    const place = clipText(`"through" failed on ${which}: ${[a, b].find(it => typeof it === 'string') ?? ''}`)
    printed.failures.push({ severity: 'uncertain', file: clipText(path), place, expected: '', actual: '', unreadable })
  }
  return printed
}
