import './protons-patches.ts'
import * as varint from 'uint8-varint'
import { type Reason, reason, type ReasonCode } from '../model/reasons.ts'
import type { BlobRef } from '../model/services.ts'
import type { Usage } from '../model/task.ts'
import * as wire from './control.ts'

type Body = keyof wire.Message
type Encoder<K extends Body> = (body: NonNullable<wire.Message[K]>) => Uint8Array

const LENGTH_DELIMITED = 2

/** Field numbers in control.proto, and encoders. */
const BODIES: { readonly [K in Body]-?: readonly [field: number, encode: Encoder<K>] } = {
  hello: [1, wire.Hello.encode],
  offer: [2, wire.Offer.encode],
  announce: [3, wire.Announce.encode],
  bid: [4, wire.Bid.encode],
  noBid: [5, wire.NoBid.encode],
  lease: [6, wire.Lease.encode],
  leaseAck: [7, wire.LeaseAck.encode],
  decline: [8, wire.Decline.encode],
  heartbeat: [9, wire.Heartbeat.encode],
  heartbeatAck: [10, wire.HeartbeatAck.encode],
  recall: [11, wire.Recall.encode],
  commit: [12, wire.Commit.encode],
  commitAck: [13, wire.CommitAck.encode],
  revealRequest: [14, wire.RevealRequest.encode],
  reveal: [15, wire.Reveal.encode],
  failed: [16, wire.Failed.encode],
  verdict: [17, wire.Verdict.encode],
  resume: [18, wire.Resume.encode],
  resumeReply: [19, wire.ResumeReply.encode],
  drain: [20, wire.Drain.encode],
  log: [21, wire.Log.encode],
  receipt: [22, wire.Receipt.encode],
  receiptAck: [23, wire.ReceiptAck.encode],
  settleRequest: [24, wire.SettleRequest.encode],
  refusal: [25, wire.Refusal.encode],
  checkpoint: [31, wire.Checkpoint.encode],
  checkpointAck: [32, wire.CheckpointAck.encode],
  rollback: [33, wire.Rollback.encode],
  draw: [27, wire.Draw.encode],
  standing: [34, wire.Standing.encode],
  roundResult: [28, wire.RoundResult.encode]
}

/**
 * The same bytes as `Message.encode`, in a tenth of the time: the generated code copies the message and clears two
 * dozen fields for the `oneof`. `message` must have one body.
 */
export function encodeBody(message: wire.Message): Uint8Array<ArrayBuffer> {
  for (const kind of Object.keys(message) as Body[]) {
    if (message[kind] !== undefined) return encodeAs(kind, message)
  }
  return new Uint8Array(0)
}

function encodeAs<K extends Body>(kind: K, message: wire.Message): Uint8Array<ArrayBuffer> {
  const [field, encode] = BODIES[kind] as readonly [number, Encoder<K>]
  const body = encode(message[kind] as NonNullable<wire.Message[K]>)
  const tag = (field << 3) | LENGTH_DELIMITED
  const tagBytes = varint.encodingLength(tag)
  const prefix = tagBytes + varint.encodingLength(body.length)
  const bytes = new Uint8Array(prefix + body.length)
  varint.encodeUint8Array(tag, bytes, 0)
  varint.encodeUint8Array(body.length, bytes, tagBytes)
  bytes.set(body, prefix)
  return bytes
}

export function refToWire({ sha256, size }: BlobRef): wire.Ref {
  return { sha256: Uint8Array.fromHex(sha256), size, inline: new Uint8Array() }
}

export function refFromWire({ sha256, size }: Pick<wire.Ref, 'sha256' | 'size'>): BlobRef {
  return { sha256: sha256.toHex(), size }
}

/** Flattens a peer's reason to one line, so that it cannot inject lines into reports. */
export function reasonFromWire(sent: wire.Reason | undefined): Reason {
  const { code, text } = failureFromWire(sent)
  return { code, text: inOneLine(text) }
}

export function inOneLine(text: string): string {
  return text.replaceAll(/[\n-\r\u2028\u2029]/g, ' ')
}

/** A task failure with multi-line text. The code may come from a later version, but is sanitized. */
export function failureFromWire(sent: wire.Reason | undefined): Reason {
  const code = sent?.code.replaceAll(/[^A-Z0-9_]/g, '?') ?? 'CANCELLED'
  return reason(code as ReasonCode, sent?.text ?? 'gave no reason')
}

export function usageFromWire({ history, ...usage }: wire.UsageReport): Usage {
  return history === undefined ? usage : { ...usage, after: history.chunks }
}
