import { contentsOf } from '../scheduler/results.ts'
import type { CommandEvent, CommandResult } from '../../model/command.ts'

/** No command starts while the client is this far behind. */
const MAX_UNACKNOWLEDGED = 4096
const MAX_BUFFERED_CHARS = 32 * 1024 * 1024

export function blobsOf(result: CommandResult): string[] {
  return [...new Set(contentsOf(result).flatMap(content => ('blob' in content ? content.blob : [])))]
}

/** A job's events as lines of JSON, for one reader. A new reader takes over, and gets what was not acknowledged. */
export class EventQueue {
  readonly #results = new Map<number, { readonly line: string; readonly blobs: readonly string[] }>()
  /** told once to each reader */
  readonly #announcements = new Set<string>()
  #status = ''
  #end = ''
  #resultChars = 0
  #reader: { unsent: string; wake?: () => void } | undefined

  get hasReader(): boolean {
    return this.#reader !== undefined
  }

  get unacknowledged(): number {
    return this.#results.size
  }

  get isFull(): boolean {
    const chars = Math.max(this.#resultChars, this.#reader?.unsent.length ?? 0)
    return this.#results.size >= MAX_UNACKNOWLEDGED || chars >= MAX_BUFFERED_CHARS
  }

  push(event: CommandEvent): void {
    const line = `${JSON.stringify(event)}\n`
    if (event.type === 'result') {
      this.#results.set(event.result.seq, { line, blobs: blobsOf(event.result) })
      this.#resultChars += line.length
    } else if (line === this.#status || this.#announcements.has(line)) return
    else if (event.type === 'status') this.#status = line
    else if (event.type === 'end') this.#end = line
    else if (event.type !== 'output' && event.type !== 'partial') this.#announcements.add(line)
    if (this.#reader === undefined) return
    this.#reader.unsent += line
    this.#reader.wake?.()
  }

  /** Forgets a result, and returns its blobs. */
  acknowledge(seq: number): readonly string[] {
    const result = this.#results.get(seq)
    this.#results.delete(seq)
    this.#resultChars -= result?.line.length ?? 0
    return result?.blobs ?? []
  }

  /** Ends the reader's stream without an `end` event. */
  dropReader(): void {
    const reader = this.#reader
    this.#reader = undefined
    reader?.wake?.()
  }

  async *read(signal: AbortSignal): AsyncGenerator<string> {
    const results = [...this.#results.values()].map(({ line }) => line)
    const reader: { unsent: string; wake?: () => void } = {
      unsent: [...this.#announcements, this.#status, ...results, this.#end].join('')
    }
    const leave = (): void => {
      if (this.#reader === reader) this.#reader = undefined
      reader.wake?.()
    }
    this.#reader?.wake?.()
    this.#reader = reader
    signal.addEventListener('abort', leave)
    try {
      while (this.#reader === reader && !signal.aborted) {
        const text = reader.unsent
        reader.unsent = ''
        if (text !== '') yield text
        else if (this.#end !== '') return
        else await new Promise<void>(resolve => (reader.wake = resolve))
      }
    } finally {
      leave()
    }
  }
}
