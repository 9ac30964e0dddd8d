// A runner in a Worker cannot block on a message, so its whole input arrives with its start.
import { errorMessage } from '../../model/errors.ts'
import { ByteQueue } from '../../util/byte-queue.ts'
import type { FrameOutput, FrameStart } from './messages.ts'

/** A reference that survives `lockDown`. */
const { performance } = globalThis
const input = new ByteQueue()
let port: MessagePort | undefined
let files: FrameStart['files'] = {}

/** The frame hands over a port, and the start arrives on that. */
export function runMain(main: (args: readonly string[]) => void | Promise<void>): void {
  const run = async (start: FrameStart): Promise<void> => {
    files = start.files
    for (const part of start.input.splice(0)) input.append(part)
    await main(start.args)
  }
  const onStart = ({ data }: MessageEvent<FrameStart>): void =>
    void run(data).then(
      () => post({ exit: '' }),
      (error: unknown) => post({ exit: errorMessage(error) })
    )
  const onPort = ({ ports }: MessageEvent): void => {
    ;[port] = ports
    if (port !== undefined) port.onmessage = onStart
  }
  addEventListener('message', onPort, { once: true })
}

export function exit(): never {
  throw new Error('the input is cut short')
}

/** One of the files that came with the start. */
export function startFile(name: string): Blob {
  const file = files[name]
  if (file === undefined) throw new Error(`the runner was started without ${name}`)
  return file
}

export function readInput(target: Uint8Array, offset: number): number {
  return input.takeInto(target, offset, target.byteLength - offset)
}

export function writeToHost(bytes: Uint8Array): void {
  // a view would be cloned with its whole buffer
  if (bytes.byteLength > 0) post({ bytes: new Uint8Array(bytes) })
}

export function runnerUptimeMs(): number {
  return performance.now()
}

/** A browser measures neither CPU time nor memory. A runner never waits, so elapsed time comes close. */
export function cpuMs(): number {
  return performance.now()
}

export function peakBytes(): number {
  return 0
}

function post(output: FrameOutput): void {
  port?.postMessage(output)
}
