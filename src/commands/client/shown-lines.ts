import { createHash } from 'node:crypto'
import type { CommandOutput } from './types.ts'

/** Beyond these, the rest is printed when the command ends. */
const MAX_PARTIAL_LINE_BYTES = 1024 ** 2
const MAX_CHECKPOINTS = 1_000_000

/** Splits live output into whole lines, so that commands do not mix within one, and remembers what was shown. */
export class ShownLines {
  readonly #checkpoints: { readonly size: number; readonly digest: string }[] = []
  #partial: Buffer = Buffer.alloc(0)

  /** Returns the lines that are complete now. */
  add(part: Uint8Array): Buffer {
    if (this.#partial.length > MAX_PARTIAL_LINE_BYTES || this.#checkpoints.length === MAX_CHECKPOINTS)
      return Buffer.alloc(0)
    const all = Buffer.concat([this.#partial, part])
    const lines = all.subarray(0, all.lastIndexOf('\n') + 1)
    this.#partial = all.subarray(lines.length)
    if (lines.length > 0) this.#checkpoints.push({ size: lines.length, digest: digestOf(lines) })
    return lines
  }

  /** The final output without the start that was shown. It may come from another attempt, so that is compared. */
  async *unseen(output: CommandOutput): AsyncGenerator<Uint8Array> {
    let held: Uint8Array = new Uint8Array()
    let matched = 0
    let next = this.#checkpoints[0]
    for await (const part of output.read()) {
      held = Buffer.concat([held, part])
      while (next !== undefined && held.length >= next.size) {
        const isSame = digestOf(held.subarray(0, next.size)) === next.digest
        if (isSame) held = held.subarray(next.size)
        next = isSame ? this.#checkpoints[++matched] : undefined
      }
      if (next !== undefined) continue
      yield held
      held = new Uint8Array()
    }
    yield held
  }
}

function digestOf(bytes: Uint8Array): string {
  return createHash('sha256').update(bytes).digest('binary')
}
