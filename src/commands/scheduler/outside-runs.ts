import type { CommandJobSpec } from '../../model/command.ts'
import type { JobMachine } from './task.ts'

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
    return this.of(seq) >= (this.#spec.maxOutsideRuns ?? Infinity)
  }

  /** A worker of an earlier release does not ask, so there every run with the network counts from its assignment. */
  isAssumedOn({ offer }: JobMachine): boolean {
    return this.areCounted && this.#spec.network === true && offer.asksPermits !== true
  }

  /** Call when a machine gives back a command that it has not started. */
  refund(machine: JobMachine, seq: number): void {
    if (this.isAssumedOn(machine)) this.#runs.get(seq)?.pop()
  }
}
