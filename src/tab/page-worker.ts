import type { TabChoices, TabStatus } from '../model/tab.ts'
import { fileUrl, type ToPage, type ToWorker, type WorkerEnd, type WorkerSettings } from './messages.ts'

/** A worker that has not ended this long after `stop` is terminated. */
const STOP_TIMEOUT_MS = 5000

/** The page's handle on the dedicated Worker. It also owns the frames of that Worker's tasks. */
export class PageWorker {
  readonly #worker: Worker
  readonly #settings: WorkerSettings
  readonly #frames = new Map<number, HTMLIFrameElement>()
  readonly #ended = Promise.withResolvers<WorkerEnd>()
  #hasStarted = false
  #isStopping = false

  constructor(settings: WorkerSettings, onStatus: (status: Partial<TabStatus>) => void) {
    this.#settings = settings
    this.#worker = new Worker(fileUrl('worker.js', settings))
    this.#worker.onmessage = ({ data }: MessageEvent<ToPage>) => {
      this.#hasStarted = true
      if (data.kind === 'open-frame') this.#openFrame(data)
      else if (data.kind === 'close-frame') this.#closeFrame(data.id)
      else if (data.kind === 'status') onStatus(data.status)
      else this.terminate(data)
    }
    this.#worker.onerror = ({ message }) =>
      this.terminate({
        failure: this.#hasStarted
          ? { code: 'WORKER_CRASHED', message: `The worker failed: ${message}. Reload the page.` }
          : { code: 'DOWNLOAD_FAILED', message: 'The worker could not be loaded. Reload the page.' }
      })
    this.#send({ kind: 'start', settings })
  }

  get ended(): Promise<WorkerEnd> {
    return this.#ended.promise
  }

  choose(choices: TabChoices): void {
    this.#send({ kind: 'choices', choices })
  }

  /** Ends the tasks now, and lets the worker return their leases. */
  stop(): void {
    this.#isStopping = true
    this.#send({ kind: 'stop' })
    this.#closeFrames()
    setTimeout(() => this.terminate(), STOP_TIMEOUT_MS)
  }

  /** Like a crash, which the worker's state survives. It closes the connection. */
  terminate(end: WorkerEnd = {}): void {
    this.#isStopping = true
    this.#worker.terminate()
    this.#closeFrames()
    this.#ended.resolve(end)
  }

  #send(message: ToWorker): void {
    this.#worker.postMessage(message)
  }

  #openFrame({ id, title, control }: ToPage & { readonly kind: 'open-frame' }): void {
    if (this.#isStopping) return
    const frame = document.createElement('iframe')
    frame.setAttribute('sandbox', 'allow-scripts')
    frame.hidden = true
    frame.title = title
    frame.src = fileUrl('frame.html', this.#settings)
    // an opaque origin cannot be named as the target
    frame.addEventListener('load', () => frame.contentWindow?.postMessage(undefined, '*', [control]), { once: true })
    this.#frames.set(id, frame)
    document.body.append(frame)
  }

  /** Removing a frame terminates its Worker. */
  #closeFrame(id: number): void {
    this.#frames.get(id)?.remove()
    this.#frames.delete(id)
  }

  #closeFrames(): void {
    for (const id of this.#frames.keys()) this.#closeFrame(id)
  }
}
