import type { LogLine } from '../../../coordinator/io/job-logs.ts'

/** A log as plain text, each line with its time and origin. Lines that arrived in pieces are joined. */
export async function* logText(pieces: AsyncIterable<LogLine>, noun: string): AsyncGenerator<string> {
  const unfinished = new Map<string, { readonly prefix: string; readonly text: string }>()
  for await (const { at, chunk, epoch, stream, text } of pieces) {
    const task = chunk === -1 ? 'partitioner' : chunk === -2 ? 'assembler' : `${noun} ${chunk} attempt ${epoch}`
    const origin = `${task} ${stream}`
    const prefix = `${new Date(at).toISOString()} [${origin}] `
    const lines = ((unfinished.get(origin)?.text ?? '') + text).split('\n')
    const rest = lines.pop() ?? ''
    if (rest === '') unfinished.delete(origin)
    else unfinished.set(origin, { prefix, text: rest })
    yield lines.map(line => `${prefix}${line}\n`).join('')
  }
  for (const { prefix, text } of unfinished.values()) yield `${prefix}${text}\n`
}
