import { errorMessage } from '../model/errors.ts'
import { readContent } from '../model/task.ts'
import type { FrameOutput, FrameStart } from '../runtime/runner/messages.ts'
import { encodeTaskHeader, FrameDecoder, type TaskMessage } from '../runtime/sandbox/runner-frames.ts'
import type { Runner, RunnerEvents } from '../runtime/sandbox/runner-process.ts'
import type { ToPage } from './messages.ts'

/** A browser does not report that it has ended a frame's process, as it does when memory runs out. */
const PING_MS = 1000
const MAX_LOST_PINGS = 30

const FRAME_MISSING = {
  code: 'DOWNLOAD_FAILED',
  message: 'the frame for tasks did not load. Reload this page.'
} as const

/** A runner's code and what it starts with. */
export interface RunnerProgram extends Pick<FrameStart, 'args' | 'files'> {
  readonly code: Blob
  /** of its frame; default: Task */
  readonly title?: string
}

export type PostToPage = (message: ToPage, transfer?: Transferable[]) => void

let lastId = 0

/**
 * A runner in a Worker inside a sandboxed frame of its own. The page only creates and removes the frame: `control`
 * leads to the script in frame.html, and `data` to the runner.
 */
export class FrameRunner implements Runner {
  readonly #id = ++lastId
  readonly #program: RunnerProgram
  readonly #post: PostToPage
  readonly #events: RunnerEvents
  readonly #control = new MessageChannel()
  readonly #data = new MessageChannel()
  readonly #decoder = new FrameDecoder()
  readonly #pings = setInterval(() => this.#ping(), PING_MS)
  #lostPings = 0
  #hasLoaded = false
  #hasEnded = false

  constructor(program: RunnerProgram, post: PostToPage, events: RunnerEvents) {
    this.#program = program
    this.#post = post
    this.#events = events
    this.#control.port1.onmessage = ({ data: { error } }: MessageEvent<{ readonly error?: string }>) => {
      this.#lostPings = 0
      this.#hasLoaded = true
      if (error !== undefined) this.#end(error)
    }
    this.#data.port1.onmessage = ({ data }: MessageEvent<FrameOutput>) => this.#receive(data)
    const { title = 'Task' } = program
    post({ kind: 'open-frame', id: this.#id, title, control: this.#control.port2 }, [this.#control.port2])
    this.#control.port1.postMessage({ program: program.code, port: this.#data.port2 }, [this.#data.port2])
  }

  /** Starts the runner, with its only task if there is one. */
  async send(message?: TaskMessage): Promise<void> {
    const input: Uint8Array[] = message === undefined ? [] : [encodeTaskHeader(message.header)]
    for (const file of message?.contents ?? []) {
      const content = await readContent(file)
      if (!(content instanceof Uint8Array)) throw new Error(`${file.path} is not in memory`)
      input.push(content)
    }
    const { args, files } = this.#program
    if (!this.#hasEnded) this.#data.port1.postMessage({ args, files, input } satisfies FrameStart)
  }

  kill(): void {
    this.#end('')
  }

  // A browser can neither suspend a Worker nor measure it.

  freeze(): boolean {
    return false
  }
  thaw(): void {}
  pause(): void {}
  resume(): void {}
  limitMemory(): void {}
  residentBytes(): undefined {}
  cpuMs(): undefined {}
  newCpuMs(): number {
    return 0
  }

  #receive(output: FrameOutput): void {
    try {
      if ('exit' in output) return this.#end(String(output.exit).slice(0, 1000))
      if (!(output.bytes instanceof Uint8Array)) throw new Error('a message without bytes')
      this.#decoder.push(output.bytes, (kind, payload) => {
        if (!this.#hasEnded) this.#events.onFrame(kind, payload)
      })
    } catch (error) {
      this.#end(`The runner sent ${errorMessage(error)}.`)
    }
  }

  #ping(): void {
    if (++this.#lostPings <= MAX_LOST_PINGS) return this.#control.port1.postMessage({})
    // Every task would fail alike, as when the lab has upgraded and no longer serves this build's frame.
    if (!this.#hasLoaded) this.#post({ kind: 'end', failure: FRAME_MISSING })
    this.#end('its frame does not answer')
  }

  #end(stderr: string): void {
    if (this.#hasEnded) return
    this.#hasEnded = true
    clearInterval(this.#pings)
    this.#control.port1.close()
    this.#data.port1.close()
    this.#post({ kind: 'close-frame', id: this.#id })
    queueMicrotask(() => this.#events.onExit({ code: 1, signal: null, stderr }))
  }
}
