import { appendFileSync, closeSync, fstatSync, openSync } from 'node:fs'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { CommandOutcome } from './types.ts'
import { commandText } from '../template/replacement.ts'

const HEADER = 'Seq\tHost\tStarttime\tJobRuntime\tSend\tReceive\tExitval\tSignal\tCommand\n'
/** Every character that some parser treats as a line break. */
const LINE_END = /[\n-\r\x1c-\x1e\x85\u2028\u2029]/g
const MAX_SIGNAL = 64

/** The signal that a shell's exit status stands for, or 0. */
export function signalOf(exitCode: number): number {
  return exitCode > 128 && exitCode <= 128 + MAX_SIGNAL ? exitCode - 128 : 0
}

/** The file of `--joblog`, in GNU parallel's format. */
export class Joblog {
  readonly #fd: number

  /** @param name GNU parallel's `+` prefix asks for appending, which is the default here */
  constructor(name: string) {
    try {
      this.#fd = openSync(name.replace(/^\+/, ''), 'a')
    } catch (cause) {
      throw new NightshiftError('NS_E_USAGE', `cannot open the job log: ${errorMessage(cause)}`, {
        remedy: 'name a file in an existing directory that you can write to',
        cause
      })
    }
    if (fstatSync(this.#fd).size === 0) appendFileSync(this.#fd, HEADER)
  }

  add({ command, machine = 'nightshift', startedAt, runMs, stdout, exitCode }: CommandOutcome): void {
    const signal = signalOf(exitCode)
    const fields = [
      command.seq,
      machine,
      (startedAt / 1000).toFixed(3),
      (runMs / 1000).toFixed(3).padStart(10),
      command.files.reduce((sum, { size }) => sum + size, 0),
      stdout.size,
      signal === 0 ? exitCode : 0,
      signal,
      commandText(command.words)
    ]
    appendFileSync(this.#fd, `${fields.join('\t').replaceAll(LINE_END, '\0')}\n`)
  }

  close(): void {
    closeSync(this.#fd)
  }
}
