import { PACE_TICK_MS } from '../../util/limits/pace.ts'
import {
  type ChannelToTracker,
  contentId,
  type ContentName,
  type FromTracker,
  type PeerSource
} from '../../protocol/tracker.ts'
import { abortable } from '../../util/deadline.ts'
import { PeerUploads, type PinCopy } from './uploads.ts'

interface Transfer {
  readonly name: ContentName
  readonly pin: PinCopy
  /** resolves with whether it succeeded */
  readonly fromPeer: (source: PeerSource) => Promise<boolean>
  readonly fromCoordinator: () => Promise<void>
}

/** A worker's stream to one tracker. Once it has ended, downloads go to the coordinator. */
export class TrackerSession {
  readonly uploads = new PeerUploads()
  readonly ended: Promise<void>
  readonly #channel: ChannelToTracker
  readonly #addressesFor: (peer: string) => readonly string[]
  readonly #waiting = new Map<number, (source: PeerSource | undefined) => void>()
  #requests = 0
  #unreportedBytes = 0
  #reporting: NodeJS.Timeout | undefined
  #isOpen = true

  /** @param addressesFor where a receiver can dial this worker; none declines the upload */
  constructor(channel: ChannelToTracker, addressesFor: (peer: string) => readonly string[]) {
    this.#channel = channel
    this.#addressesFor = addressesFor
    const close = (): void => this.close()
    this.ended = channel.receive(message => this.#handle(message)).then(close, close)
  }

  /** Tries the sources that the tracker names, until one works or it names the coordinator. */
  async download({ name, pin, fromPeer, fromCoordinator }: Transfer, signal: AbortSignal): Promise<void> {
    const request = ++this.#requests
    try {
      this.#channel.send({ type: 'want', request, name })
      for (;;) {
        const source = await this.#nextSource(request, signal)
        if (source === undefined) await fromCoordinator()
        if (source === undefined || (await fromPeer(source))) break
        this.#channel.send({ type: 'failed', request })
      }
    } catch (error) {
      this.#channel.send({ type: 'cancel', request })
      throw error
    } finally {
      this.#waiting.delete(request)
    }
    const evicted = this.uploads.add(contentId(name), pin)
    if (evicted !== undefined) this.#channel.send({ type: 'evicted', id: evicted })
    this.#channel.send({ type: 'done', request })
  }

  readonly progress = (bytes: number): void => {
    this.#unreportedBytes += bytes
    this.#reporting ??= setTimeout(() => {
      this.#channel.send({ type: 'progress', bytes: this.#unreportedBytes })
      this.#unreportedBytes = 0
      this.#reporting = undefined
    }, PACE_TICK_MS / 2).unref()
  }

  close(): void {
    this.#isOpen = false
    this.#channel.close()
    this.uploads.close()
    clearTimeout(this.#reporting)
    for (const resolve of this.#waiting.values()) resolve(undefined)
  }

  async #nextSource(request: number, signal: AbortSignal): Promise<PeerSource | undefined> {
    if (!this.#isOpen) return undefined
    return await abortable(new Promise<PeerSource | undefined>(resolve => this.#waiting.set(request, resolve)), signal)
  }

  #handle(message: FromTracker): void {
    if (message.type === 'source') this.#waiting.get(message.request)?.(message.source)
    else if (message.type === 'revoke') this.uploads.revoke(message.grant)
    else if (message.type === 'grant')
      void this.uploads.grant(message).then(hasCopy => {
        const addresses = hasCopy ? this.#addressesFor(message.peer) : []
        this.#channel.send({ type: 'granted', grant: message.grant, addresses })
      })
  }
}
