import { LIMITS } from '../../src/model/limits.ts'
import type { Usage } from '../../src/model/task.ts'

/** What earlier chunks have left in a process, if that changes the next result. */
export type Leftover = (earlier: readonly number[]) => string | undefined

/** The warm processes of simulated machines: one for each machine and job. */
export class WarmProcesses {
  readonly #chunks = new Map<string, number[]>()

  has(machine: string, jobId: string): boolean {
    return this.#chunks.has(`${machine} ${jobId}`)
  }

  /** Runs a chunk in the machine's process, and returns the chunks that came before it there. */
  run(machine: string, { jobId, chunk }: { readonly jobId: string; readonly chunk: number }): readonly number[] {
    const chunks = this.#chunks.getOrInsert(`${machine} ${jobId}`, [])
    const earlier = [...chunks]
    chunks.push(chunk)
    return earlier
  }
}

export function reportedHistory(earlier: readonly number[]): Pick<Usage, 'after'> {
  return earlier.length === 0 ? {} : { after: earlier.slice(-LIMITS.warmHistory) }
}
