import { appendFileSync, closeSync, fstatSync, fsyncSync, openSync } from 'node:fs'
import { textLines } from '../../fs/text-lines.ts'
import { shownExitCode } from '../../model/command.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { CommandOutcome } from './types.ts'
import { commandText } from './template/replacement.ts'

const HEADER = 'Seq\tHost\tStarttime\tJobRuntime\tSend\tReceive\tExitval\tSignal\tCommand\n'
/** Every character that some parser treats as a line break. */
const LINE_END = /[\n-\r\x1c-\x1e\x85\u2028\u2029]/g
const MAX_SIGNAL = 64

/** The signal that a shell's exit status stands for, or 0. */
export function signalOf(exitCode: number): number {
  return exitCode > 128 && exitCode <= 128 + MAX_SIGNAL ? exitCode - 128 : 0
}

/** Sequence number, five fields, exit value, signal and command. */
const ENTRY = /^(\d+)(?:\t[^\t]*){5}\t(-?\d+)\t(\d+)\t(.*)$/s

/**
 * The commands whose last entry in a job log is a failure, by ascending number.
 * @throws NS_E_INPUT_UNREADABLE
 */
export async function readFailedCommands(
  name: string,
  okCodes: readonly number[] = [0]
): Promise<readonly { seq: number; line: string }[]> {
  const failed = new Map<number, string>()
  let count = 0
  try {
    for await (const text of textLines(pathOf(name))) {
      count++
      if (text === '' || `${text}\n` === HEADER) continue
      const [, seq, exitValue, signal, line] = ENTRY.exec(text) ?? []
      if (line === undefined) throw new Error(`line ${count} is not an entry of a job log`)
      if (okCodes.includes(Number(exitValue)) && signal === '0') failed.delete(Number(seq))
      else failed.set(Number(seq), line.replaceAll('\0', '\n'))
    }
  } catch (cause) {
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `cannot read ${name}: ${errorMessage(cause)}`, {
      remedy: 'name the file that an earlier call wrote with --joblog',
      cause
    })
  }
  return [...failed].map(([seq, line]) => ({ seq, line })).sort((a, b) => a.seq - b.seq)
}

/** GNU parallel's `+` prefix asks for appending, which is the default here. */
function pathOf(name: string): string {
  return name.replace(/^\+/, '')
}

/** The file of `--joblog`, in GNU parallel's format. */
export class Joblog {
  readonly #fd: number

  constructor(name: string) {
    try {
      this.#fd = openSync(pathOf(name), 'a')
    } catch (cause) {
      throw new NightshiftError('NS_E_USAGE', `cannot open the job log: ${errorMessage(cause)}`, {
        remedy: 'name a file in an existing directory that you can write to',
        cause
      })
    }
    if (fstatSync(this.#fd).size === 0) appendFileSync(this.#fd, HEADER)
  }

  add(outcome: CommandOutcome): void {
    const { command, machine = 'nightshift', startedAt, runMs, stdout } = outcome
    const exitCode = shownExitCode(outcome)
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

  sync(): void {
    if (fstatSync(this.#fd).isFile()) fsyncSync(this.#fd)
  }

  close(): void {
    closeSync(this.#fd)
  }
}
