import type { CommandSpec } from '../../model/command.ts'

const MAX_CHARS = 160

/** The command lines of a job's unfinished commands, so that a record of an attempt can say which input it had. */
export class CommandLines {
  readonly #argvs = new Map<number, readonly string[]>()

  add(commands: readonly CommandSpec[]): void {
    for (const { seq, argv } of commands) this.#argvs.set(seq, argv)
  }

  delete(seq: number): void {
    this.#argvs.delete(seq)
  }

  clear(): void {
    this.#argvs.clear()
  }

  /** A long line loses its middle, since inputs usually stand at the end. */
  textOf(seq: number): string | undefined {
    const argv = this.#argvs.get(seq)
    if (argv === undefined) return undefined
    const [program = '', option, ...rest] = argv
    const isShellLine = option === '-c' && program.endsWith('sh')
    const line = (isShellLine ? rest : argv).join(' ')
    return line.length <= MAX_CHARS ? line : `${line.slice(0, MAX_CHARS / 4)} … ${line.slice((-MAX_CHARS * 3) / 4)}`
  }
}
