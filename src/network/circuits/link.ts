import type { AbortOptions, MessageStream, MultiaddrConnection } from '@libp2p/interface'
import type { Stream, StreamCloseEvent, StreamMessageEvent } from '@libp2p/interface'
import { AbstractMultiaddrConnection, type SendResult } from '@libp2p/utils'
import type { Uint8ArrayList } from 'uint8arraylist'
import { ByteQueue } from '../../util/byte-queue.ts'
import { applyFlowControl, toError } from '../stream-io.ts'

/** What moves a link's bytes: a relay circuit or a WebRTC data channel. */
export type Carrier = MessageStream

/** A carrier, and the bytes of the link that were read from it together with a header. */
export interface OpenedCarrier {
  readonly carrier: Carrier
  readonly early: Uint8Array
}

export interface LinkObserver {
  /** The carrier has ended. The link stays open until it is resumed or aborted. */
  readonly onCut: () => void
  readonly onReceived: (total: number) => void
  readonly onRetained: (bytes: number) => void
}

/**
 * The byte pipe below a relayed connection's encryption, which can outlive its carrier.
 *
 * Both ends count the bytes that they receive, and retain those they sent until these are acknowledged. On a new
 * carrier they exchange their counts and send the rest again, so that the streams above notice only a pause. Noise
 * authenticates every byte, so a wrong count can break the connection but not corrupt it. Until `retain` is called, the
 * link is an ordinary circuit.
 */
export class Link extends AbstractMultiaddrConnection {
  #carrier: Carrier | undefined
  #observer: LinkObserver | undefined
  #received = 0
  #sent = 0
  /** the last bytes sent */
  #retained = new ByteQueue()

  constructor(circuit: MultiaddrConnection, early: Uint8Array = new Uint8Array()) {
    super({ remoteAddr: circuit.remoteAddr, direction: circuit.direction, log: circuit.log })
    this.#attach({ carrier: circuit, early })
  }

  /** Undefined between a cut and `continueOn`. */
  get carrier(): Carrier | undefined {
    return this.#carrier
  }

  get received(): number {
    return this.#received
  }

  get sent(): number {
    return this.#sent
  }

  /** Retains what is sent from now on, and survives the end of a carrier. */
  retain(observer: LinkObserver): void {
    this.#observer = observer
  }

  /** Ties the link to its carrier again. */
  stopRetaining(): void {
    this.acknowledge(this.#sent)
    this.#observer = undefined
    if (this.#carrier === undefined) this.abort(new Error('the relayed connection was cut'))
  }

  /** Drops the retained bytes before this offset. */
  acknowledge(offset: number): void {
    const kept = Math.max(0, this.#sent - offset)
    while (this.#retained.length > kept) this.#retained.takeSome(this.#retained.length - kept)
    this.#observer?.onRetained(this.#retained.length)
  }

  /** Closes the carrier, so that `received` stays as it is until `continueOn`. */
  detach(): void {
    this.#release()?.abort(new Error('the connection moves to another carrier'))
  }

  /** Treats a `detach` that no `continueOn` has followed as a cut. */
  reportIfCut(): void {
    if (this.#carrier === undefined) this.#onEnd(new Error('the relayed connection could not be resumed'))
  }

  /**
   * Continues on a new carrier.
   * @param offset how many bytes the peer has received
   * @throws if the bytes from there on are not retained
   */
  continueOn(opened: OpenedCarrier, offset: number): void {
    if (this.status !== 'open') throw new Error('the connection is closed')
    if (offset > this.#sent || offset < this.#sent - this.#retained.length)
      throw new Error('the peer lacks data that is no longer retained')
    this.acknowledge(offset)
    const missed = this.#retained.takeAll()
    this.#retained.append(missed)
    const canSendMore = opened.carrier.send(missed)
    this.#attach(opened)
    if (canSendMore) this.#onDrain()
  }

  sendData(data: Uint8ArrayList): SendResult {
    const sentBytes = data.byteLength
    this.#sent += sentBytes
    if (this.#observer !== undefined) {
      this.#retained.append(data)
      this.#observer.onRetained(this.#retained.length)
    }
    return { sentBytes, canSendMore: this.#trySend(data) }
  }

  async sendClose(options?: AbortOptions): Promise<void> {
    this.stopRetaining()
    await this.#carrier?.close(options)
  }

  sendReset(): void {
    this.detach()
  }

  sendPause(): void {
    this.#applyFlowControl()
  }

  sendResume(): void {
    this.#applyFlowControl()
  }

  /** A carrier that is closing refuses data, and reports its end soon after. */
  #trySend(data: Uint8ArrayList): boolean {
    try {
      return this.#carrier?.send(data) ?? false
    } catch (error) {
      this.#carrier?.abort(toError(error))
      return false
    }
  }

  #applyFlowControl(): void {
    const carrier = this.#carrier
    if (carrier === undefined) return
    applyFlowControl(
      carrier as Carrier & Pick<Stream, 'readStatus'>,
      () => this.readStatus === 'paused',
      error => carrier.abort(error)
    )
  }

  #attach({ carrier, early }: OpenedCarrier): void {
    this.#carrier = carrier
    carrier.addEventListener('message', this.#onMessage)
    carrier.addEventListener('drain', this.#onDrain)
    carrier.addEventListener('close', this.#onClose)
    if (this.readStatus === 'paused') this.#applyFlowControl()
    this.#receive(early)
    if (carrier.status !== 'open' && this.#carrier === carrier) this.#onEnd(new Error('the circuit was closed'))
  }

  #release(): Carrier | undefined {
    const carrier = this.#carrier
    this.#carrier = undefined
    carrier?.removeEventListener('message', this.#onMessage)
    carrier?.removeEventListener('drain', this.#onDrain)
    carrier?.removeEventListener('close', this.#onClose)
    return carrier
  }

  #receive(data: Uint8Array | Uint8ArrayList): void {
    this.#received += data.byteLength
    this.onData(data)
    this.#observer?.onReceived(this.#received)
  }

  #onEnd(error: Error | undefined): void {
    this.#release()
    if (this.#observer === undefined || this.status !== 'open') this.onTransportClosed(error)
    else this.#observer.onCut()
  }

  readonly #onMessage = ({ data }: StreamMessageEvent): void => this.#receive(data)
  readonly #onDrain = (): void => void this.safeDispatchEvent('drain')
  readonly #onClose = ({ error }: StreamCloseEvent): void => this.#onEnd(error)
}

/** Waits for the first `length` bytes of a carrier. Returns all that has arrived by then. */
export async function readHead(carrier: Carrier, length: number, signal: AbortSignal): Promise<Buffer> {
  signal.throwIfAborted()
  if (carrier.status !== 'open') throw new Error('the circuit was closed')
  const head = Promise.withResolvers<Buffer>()
  const bytes = new ByteQueue()
  const onMessage = ({ data }: StreamMessageEvent): void => {
    bytes.append(data)
    if (bytes.length < length) return
    // Without a listener, the carrier keeps later bytes for the next one.
    carrier.removeEventListener('message', onMessage)
    head.resolve(bytes.takeAll())
  }
  const onClose = ({ error }: StreamCloseEvent): void => head.reject(error ?? new Error('the circuit was closed'))
  const onAbort = (): void => head.reject(signal.reason)
  carrier.addEventListener('message', onMessage)
  carrier.addEventListener('close', onClose)
  signal.addEventListener('abort', onAbort)
  try {
    return await head.promise
  } finally {
    carrier.removeEventListener('message', onMessage)
    carrier.removeEventListener('close', onClose)
    signal.removeEventListener('abort', onAbort)
  }
}
