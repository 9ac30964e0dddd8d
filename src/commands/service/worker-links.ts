import type { CommandCapacity } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import type { ChannelToWorker, WorkerJobMessage, WorkerOffer } from '../../protocol/commands.ts'

const OFFER_TIMEOUT_MS = 2000
const REDIAL_MS = 2000

export interface ConnectedWorker {
  readonly peer: string
  readonly name: string
  readonly isOwn: boolean
  readonly isDismissed: boolean
  readonly connectedAt: number
}

export interface WorkerDirectory {
  readonly workers: () => readonly ConnectedWorker[]
  /** resolves with undefined for a release without command jobs */
  readonly dial: (peer: string) => Promise<ChannelToWorker | undefined>
}

export interface WorkerLink {
  readonly peer: string
  readonly channel: ChannelToWorker
  readonly offer: WorkerOffer
}

interface LinkState {
  worker: ConnectedWorker
  channel?: ChannelToWorker
  offer?: WorkerOffer
  error?: string
  redialAt: number
  /** it has an offer or an error, or is taking long */
  readonly settled: PromiseWithResolvers<void>
}

interface LinkEvents {
  /** @param link undefined if the worker is gone or cannot run commands */
  readonly onChange: (channel: ChannelToWorker, link: WorkerLink | undefined) => void
  readonly onMessage: (
    channel: ChannelToWorker,
    message: WorkerJobMessage & { readonly jobId: string },
    payload: Uint8Array
  ) => void
}

/** The command streams to the owner's workers. They are opened on first use. */
export class WorkerLinks {
  readonly #directory: WorkerDirectory
  readonly #events: LinkEvents
  readonly #links = new Map<string, LinkState>()

  constructor(directory: WorkerDirectory, events: LinkEvents) {
    this.#directory = directory
    this.#events = events
  }

  get usable(): readonly WorkerLink[] {
    return [...this.#links.values()].flatMap(link => usableLink(link) ?? [])
  }

  get unsupported(): CommandCapacity['unsupported'] {
    return [...this.#links.values()].flatMap(({ worker: { name }, error, offer }) => {
      const reason = error ?? offer?.unsupported
      return reason === undefined ? [] : { name, reason }
    })
  }

  /** Follows the coordinator's list of workers. Resolves when new ones have answered. */
  async refresh(): Promise<void> {
    const own = new Map(this.#directory.workers().flatMap(worker => (worker.isOwn ? [[worker.peer, worker]] : [])))
    for (const [peer, link] of this.#links) {
      const worker = own.get(peer)
      if (worker?.connectedAt === link.worker.connectedAt && link.redialAt > Date.now()) link.worker = worker
      else {
        link.channel?.close()
        this.#links.delete(peer)
      }
    }
    for (const worker of own.values()) if (!this.#links.has(worker.peer)) void this.#serve(worker)
    await Promise.all([...this.#links.values()].map(async ({ settled }) => await settled.promise))
  }

  /** Tells every worker to drop what it has of a job. */
  closeJob(jobId: string): void {
    for (const { channel } of this.usable) channel.send({ type: 'close', jobId })
  }

  close(): void {
    for (const { channel } of this.#links.values()) channel?.close()
    this.#links.clear()
  }

  async #serve(worker: ConnectedWorker): Promise<void> {
    const link: LinkState = { worker, redialAt: Infinity, settled: Promise.withResolvers() }
    this.#links.set(worker.peer, link)
    setTimeout(link.settled.resolve, OFFER_TIMEOUT_MS).unref()
    try {
      const channel = await this.#directory.dial(worker.peer)
      if (channel === undefined) {
        link.error = 'it is a browser tab, which runs no commands'
        return
      }
      link.channel = channel
      if (this.#links.get(worker.peer) !== link) return
      await channel.receive((message, payload) => {
        if (message.type !== 'offer') return this.#events.onMessage(channel, message, payload)
        const { offer, sentAt = Date.now() } = message
        link.offer = { ...offer, freeUntil: offer.freeUntil && offer.freeUntil + Date.now() - sentAt }
        link.settled.resolve()
        this.#events.onChange(channel, this.#links.get(worker.peer) === link ? usableLink(link) : undefined)
      })
      link.redialAt = Date.now() + REDIAL_MS
    } catch (error) {
      if (link.offer === undefined)
        link.error = `it did not accept commands from this coordinator: ${errorMessage(error)}`
      link.redialAt = Date.now() + REDIAL_MS
    } finally {
      const { channel } = link
      channel?.close()
      delete link.channel
      link.settled.resolve()
      if (channel !== undefined) this.#events.onChange(channel, undefined)
    }
  }
}

function usableLink({ worker: { peer, isDismissed }, channel, offer }: LinkState): WorkerLink | undefined {
  if (channel === undefined || offer === undefined || offer.unsupported !== undefined) return undefined
  return { peer, channel, offer: isDismissed ? { ...offer, slots: 0, reason: 'it was dismissed' } : offer }
}
