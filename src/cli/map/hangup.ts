import { fstatSync } from 'node:fs'

export type StreamName = 'stdout' | 'stderr'

const STREAMS = ['stdout', 'stderr'] as const

/** Takes what can no longer go to a standard stream. If it throws, the write fails. */
export type Sink = (stream: StreamName, data: Uint8Array) => void

/** Sends all further writes to stdout and stderr to `sink`. */
export function divertOutput(sink: Sink): void {
  for (const name of STREAMS) divert(name, sink)
}

function divert(name: StreamName, sink: Sink): void {
  const stream = process[name]
  stream.isTTY = false
  stream._writev = undefined
  stream._write = (data: Uint8Array | string, encoding, done) => {
    try {
      sink(name, typeof data === 'string' ? Buffer.from(data, encoding) : data)
    } catch (error) {
      return done(error as Error)
    }
    done()
  }
}

/**
 * Keeps this process running when its terminal hangs up. A stream that went to the terminal, or to a program that
 * ended with it, is diverted to `sink`. Files stay as they are.
 */
export function surviveHangup(sink: Sink): void {
  let hasHungUp = false
  process.on('SIGHUP', () => (hasHungUp = true))
  for (const name of STREAMS) {
    const stream = process[name]
    const write = stream._write.bind(stream)
    stream._writev = undefined
    // A write shows whether a stream is gone. The signal does not, and a disowned process gets none.
    stream._write = (data: Uint8Array | string, encoding, done) =>
      write(data, encoding, error => {
        const { code } = (error ?? {}) as NodeJS.ErrnoException
        const isGone = stream.isTTY ? code === 'EIO' : code === 'EPIPE' && hasHungUp
        if (!isGone) return done(error)
        divert(name, sink)
        stream._write(data, encoding, done)
      })
  }
}

/**
 * Node resets the signal disposition that `nohup` sets, so a process without a terminal ignores SIGHUP by itself. Not
 * so while it reads from a pipe: the hangup may kill the writer, and the input would look complete.
 */
export function ignoreHangupUnderNohup(): void {
  const hasTerminal = process.stdout.isTTY || process.stderr.isTTY
  if (!hasTerminal && !fstatSync(0).isFIFO()) process.on('SIGHUP', () => undefined)
}
