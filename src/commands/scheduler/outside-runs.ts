import { type CommandJobSpec, DEFAULT_TRIES } from '../../model/command.ts'

/** Counts the runs of each command that may have had effects outside its files. */
export class OutsideRuns {
  readonly #spec: CommandJobSpec
  /** the ids of those runs, by seq */
  readonly #runs = new Map<number, string[]>()

  constructor(spec: CommandJobSpec) {
    this.#spec = spec
  }

  /** In place no command runs twice, and a persistent process is not observed. */
  get areCounted(): boolean {
    return this.#spec.inPlace !== true && this.#spec.persistent === undefined
  }

  of(seq: number): number {
    return this.#runs.get(seq)?.length ?? 0
  }

  has(seq: number, run: string): boolean {
    return this.#runs.get(seq)?.includes(run) === true
  }

  add(seq: number, run: string): void {
    this.#runs.set(seq, [...(this.#runs.get(seq) ?? []), run])
  }

  isExhausted(seq: number): boolean {
    return this.of(seq) >= (this.#spec.tries ?? DEFAULT_TRIES)
  }
}
