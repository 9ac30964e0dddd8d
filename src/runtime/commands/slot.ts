import { mkdtempSync, statSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { CommandJobSpec, CommandResult } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import type { LogStream, Variables } from '../../model/task.ts'
import { isWithin, outermost } from '../host/machine-programs.ts'
import { ChangeSet } from './change-set.ts'
import { CopyView } from './copy-view.ts'
import { Launcher } from './launcher.ts'
import { OverlayView } from './overlay-view.ts'
import { OutputCapture, type ResultContent } from './result-content.ts'
import { BACKGROUND_GRACE_MS, supervise, type Supervision } from './supervise.ts'
import { removeEntry } from './tree.ts'
import type { CommandInputs, ViewLayout, View } from './view.ts'

export type ViewKind = 'overlay' | 'copy' | 'unsandboxed-copy' | 'in-place'

/** Without root an overlay can neither rename a lower directory nor copy up a file of another user or group. */
const OVERLAY_LIMIT = /Invalid cross-device link|EXDEV|Value too large for defined data type|EOVERFLOW/i
const NETWORK_ERROR =
  /Network is unreachable|Could not resolve|name resolution|Connection refused|(Couldn't|Failed to) connect|EAI_AGAIN/i

/** What the slots of one job on one machine share. */
export interface SlotContext {
  readonly spec: CommandJobSpec
  readonly env: Variables
  readonly layout: ViewLayout
  readonly dir: string
  /** the best view that has not failed */
  viewKind: ViewKind
  readonly notify: (message: string) => void
}

export interface CommandAttempt extends Pick<Supervision, 'signal' | 'gate' | 'memory' | 'pool'> {
  readonly argv: readonly string[]
  readonly env: Variables
  readonly inputs: CommandInputs
  readonly stdin: (() => AsyncIterable<Uint8Array>) | undefined
  readonly content: ResultContent
  readonly onOutput: (stream: LogStream, offset: number, bytes: Buffer) => void
}

export type AttemptOutcome = Omit<CommandResult, 'seq' | 'machine' | 'slot' | 'attempts'>

interface OpenView {
  readonly view: View
  readonly kind: ViewKind
  readonly dir: string
  readonly imported: readonly string[]
}

/** Runs commands one after the other, each as a transaction, in a sandbox that lasts as long as it can. */
export class Slot {
  readonly #context: SlotContext
  #open: OpenView | undefined

  constructor(context: SlotContext) {
    this.#context = context
  }

  /**
   * Resolves with `rerun` if the view was at fault and the next attempt gets another. Rejects if the attempt is
   * aborted or the machine fails.
   */
  async run(attempt: CommandAttempt): Promise<AttemptOutcome | 'rerun'> {
    try {
      const outcome = await this.#run(await this.#viewFor(attempt.inputs), attempt)
      if (outcome === 'rerun' || outcome.failure !== undefined) await this.close()
      return outcome
    } catch (error) {
      await this.close()
      throw error
    }
  }

  async close(): Promise<void> {
    const open = this.#open
    this.#open = undefined
    if (open === undefined) return
    await open.view.launcher.close()
    removeEntry(open.dir)
  }

  async #run({ view, kind, dir }: OpenView, attempt: CommandAttempt): Promise<AttemptOutcome | 'rerun'> {
    const { spec } = this.#context
    const { argv, content, signal, gate, memory, pool } = attempt
    if (attempt.stdin !== undefined) await writeFile(join(dir, 'stdin'), attempt.stdin())
    const output = { stdout: new OutputCapture(content), stderr: new OutputCapture(content) }
    const exit = await supervise(
      view.launcher,
      {
        cwd: view.cwd,
        stdin: attempt.stdin === undefined ? '/dev/null' : 'stdin',
        env: assignments(attempt.env),
        argv
      },
      {
        signal,
        gate,
        memory,
        pool,
        timeoutMs: spec.timeoutMs ?? Infinity,
        backgroundMs: kind === 'in-place' ? Infinity : BACKGROUND_GRACE_MS,
        onOutput: (stream, bytes) => {
          attempt.onOutput(stream, output[stream].size, bytes)
          output[stream].write(bytes)
        }
      }
    )
    const errors = output.stderr.tail + (exit.exitCode === 0 ? '' : output.stdout.tail)
    if (kind === 'overlay' && OVERLAY_LIMIT.test(errors)) {
      this.#fallBack('a command renames a directory, or changes files of another user or group')
      return 'rerun'
    }
    const changeSet = new ChangeSet(spec.cwd, argv, content)
    if (exit.failure === undefined) await view.collect(changeSet)
    const { changes, discarded } = changeSet
    const notes = [
      ...exit.notes,
      ...changeSet.notes,
      ...(kind === 'overlay' || kind === 'copy' ? hints(errors, spec) : [])
    ]
    return { changes, ...exit, stdout: output.stdout.content, stderr: output.stderr.content, notes, discarded }
  }

  async #viewFor(inputs: CommandInputs): Promise<OpenView> {
    const { layout, viewKind: kind, spec, env } = this.#context
    const outside = inputs.entries.filter(entry => entry.kind !== 'directory' && !isWithin(entry.path, layout.recorded))
    const imported = outermost(outside.map(({ path }) => dirname(path)).filter(path => path !== '/'))
    const open = this.#open
    if (open?.kind === kind && imported.every(path => isWithin(path, open.imported))) {
      await open.view.reset(inputs)
      return open
    }
    await this.close()
    try {
      const dir = mkdtempSync(join(this.#context.dir, 'slot-'))
      const view = createView(kind, { ...layout, imported }, dir)
      const opened = (this.#open = { view, kind, dir, imported })
      if (kind !== 'in-place') view.launcher.send(['reap'])
      const variables = view.cwd === spec.cwd && layout.snapshot === undefined ? env : { ...env, PWD: view.cwd }
      view.launcher.send(['env', spec.umask ?? 0o022, layout.niceness, ...assignments(variables)])
      await view.reset(inputs)
      await view.launcher.ask(['ping'])
      return opened
    } catch (error) {
      if (kind !== 'overlay') throw error
      this.#fallBack(errorMessage(error))
      return await this.#viewFor(inputs)
    }
  }

  #fallBack(why: string): void {
    if (this.#context.viewKind !== 'overlay') return
    this.#context.viewKind = 'copy'
    this.#context.notify(
      `commands run in a copy of the directory, which is slower than an overlay or --in-place: ${why}`
    )
  }
}

function createView(kind: ViewKind, layout: ViewLayout, dir: string): View {
  if (kind === 'in-place') {
    const nothing = async (): Promise<void> => undefined
    return { launcher: new Launcher([], dir, layout.niceness), cwd: layout.cwd, reset: nothing, collect: nothing }
  }
  if (kind !== 'overlay') return new CopyView(layout, dir, kind === 'copy')
  if (layout.snapshot === undefined && process.getuid?.() !== 0) {
    const { gid, mode } = statSync(layout.cwd)
    const isSetgid = (mode & 0o2000) !== 0
    if (isSetgid && gid !== process.getgid?.()) throw new Error('the directory belongs to another group')
  }
  return new OverlayView(layout, dir)
}

function assignments(env: Variables): string[] {
  return Object.entries(env).map(([name, value]) => `${name}=${value}`)
}

/** Remedies for errors that the sandbox may have caused. */
function hints(errors: string, { network }: CommandJobSpec): string[] {
  const found: string[] = []
  if (/Read-only file system/i.test(errors))
    found.push(
      'commands can write only in the current directory and those they name: add --write DIR, or use --in-place'
    )
  if (network !== true && NETWORK_ERROR.test(errors)) found.push('commands have no network access without --network')
  return found
}
