import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { CommandJobSpec, CommandResult } from '../../model/command.ts'
import type { LogStream, Variables } from '../../model/task.ts'
import { ChangeSet } from './change-set.ts'
import { OutputCapture, type ResultContent } from './result-content.ts'
import { envAssignments, type OpenView, type SlotContext, SlotView } from './slot-view.ts'
import { BACKGROUND_GRACE_MS, supervise, type Supervision } from './supervise.ts'
import type { CommandInputs } from './view.ts'

/** Without root an overlay can neither rename a lower directory nor copy up a file of another user or group. */
const OVERLAY_LIMIT = /Invalid cross-device link|EXDEV|Value too large for defined data type|EOVERFLOW/i
const NETWORK_ERROR =
  /Network is unreachable|Could not resolve|name resolution|Connection refused|(Couldn't|Failed to) connect|EAI_AGAIN/i

export interface CommandAttempt extends Pick<Supervision, 'signal' | 'gate' | 'memory' | 'pool'> {
  readonly argv: readonly string[]
  readonly env: Variables
  readonly inputs: CommandInputs
  readonly stdin: (() => AsyncIterable<Uint8Array>) | undefined
  readonly content: ResultContent
  readonly onOutput: (stream: LogStream, offset: number, bytes: Buffer) => void
}

export type AttemptOutcome = Omit<CommandResult, 'seq' | 'machine' | 'slot' | 'attempts'>

/** Runs commands one after the other, each as a transaction, in a sandbox that lasts as long as it can. */
export class Slot {
  readonly #context: SlotContext
  readonly #view: SlotView

  constructor(context: SlotContext) {
    this.#context = context
    this.#view = new SlotView(context)
  }

  /**
   * Resolves with `rerun` if the view was at fault and the next attempt gets another. Rejects if the attempt is
   * aborted or the machine fails.
   */
  async run(attempt: CommandAttempt): Promise<AttemptOutcome | 'rerun'> {
    try {
      const outcome = await this.#run(await this.#view.prepare(attempt.inputs), attempt)
      if (outcome === 'rerun' || outcome.failure !== undefined) await this.close()
      return outcome
    } catch (error) {
      await this.close()
      throw error
    }
  }

  async close(): Promise<void> {
    await this.#view.close()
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
        env: envAssignments(attempt.env),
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
      this.#view.fallBack('a command renames a directory, or changes files of another user or group')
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
