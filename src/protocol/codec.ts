import './protons-patches.ts'
import * as varint from 'uint8-varint'
import { type Reason, reason, type ReasonCode } from '../model/reasons.ts'
import type { BlobRef } from '../model/services.ts'
import { fromHex, hex } from '../util/hex.ts'
import {
  Announce,
  Bid,
  Checkpoint,
  CheckpointAck,
  Commit,
  CommitAck,
  Decline,
  Drain,
  Draw,
  Failed,
  Heartbeat,
  HeartbeatAck,
  Hello,
  Lease,
  LeaseAck,
  Log,
  type Message,
  Netting,
  NoBid,
  Offer,
  type Reason as WireReason,
  Recall,
  Receipt,
  ReceiptAck,
  type Ref,
  Refusal,
  Resume,
  ResumeReply,
  Reveal,
  RevealRequest,
  Rollback,
  RoundResult,
  SettleRequest,
  Standing,
  Verdict
} from './control.ts'

type Body = keyof Message
type Encoder<K extends Body> = (body: NonNullable<Message[K]>) => Uint8Array

const LENGTH_DELIMITED = 2

/** Field numbers in control.proto, and encoders. */
const BODIES: { readonly [K in Body]-?: readonly [field: number, encode: Encoder<K>] } = {
  hello: [1, Hello.encode],
  offer: [2, Offer.encode],
  announce: [3, Announce.encode],
  bid: [4, Bid.encode],
  noBid: [5, NoBid.encode],
  lease: [6, Lease.encode],
  leaseAck: [7, LeaseAck.encode],
  decline: [8, Decline.encode],
  heartbeat: [9, Heartbeat.encode],
  heartbeatAck: [10, HeartbeatAck.encode],
  recall: [11, Recall.encode],
  commit: [12, Commit.encode],
  commitAck: [13, CommitAck.encode],
  revealRequest: [14, RevealRequest.encode],
  reveal: [15, Reveal.encode],
  failed: [16, Failed.encode],
  verdict: [17, Verdict.encode],
  resume: [18, Resume.encode],
  resumeReply: [19, ResumeReply.encode],
  drain: [20, Drain.encode],
  log: [21, Log.encode],
  receipt: [22, Receipt.encode],
  receiptAck: [23, ReceiptAck.encode],
  settleRequest: [24, SettleRequest.encode],
  refusal: [25, Refusal.encode],
  netting: [30, Netting.encode],
  checkpoint: [31, Checkpoint.encode],
  checkpointAck: [32, CheckpointAck.encode],
  rollback: [33, Rollback.encode],
  draw: [27, Draw.encode],
  standing: [34, Standing.encode],
  roundResult: [28, RoundResult.encode]
}

/**
 * The same bytes as `Message.encode`, in a tenth of the time: the generated code copies the message and clears two
 * dozen fields for the `oneof`. `message` must have one body.
 */
export function encodeBody(message: Message): Uint8Array<ArrayBuffer> {
  for (const kind of Object.keys(message) as Body[]) {
    if (message[kind] !== undefined) return encodeAs(kind, message)
  }
  return new Uint8Array(0)
}

function encodeAs<K extends Body>(kind: K, message: Message): Uint8Array<ArrayBuffer> {
  const [field, encode] = BODIES[kind] as readonly [number, Encoder<K>]
  const body = encode(message[kind] as NonNullable<Message[K]>)
  const tag = (field << 3) | LENGTH_DELIMITED
  const tagBytes = varint.encodingLength(tag)
  const prefix = tagBytes + varint.encodingLength(body.length)
  const bytes = new Uint8Array(prefix + body.length)
  varint.encodeUint8Array(tag, bytes, 0)
  varint.encodeUint8Array(body.length, bytes, tagBytes)
  bytes.set(body, prefix)
  return bytes
}

export function refToWire({ sha256, size }: BlobRef): Ref {
  return { sha256: fromHex(sha256), size, inline: new Uint8Array() }
}

export function refFromWire({ sha256, size }: Pick<Ref, 'sha256' | 'size'>): BlobRef {
  return { sha256: hex(sha256), size }
}

/** Flattens a peer's reason to one line, so that it cannot inject lines into reports. */
export function reasonFromWire(wire: WireReason | undefined): Reason {
  const { code, text } = failureFromWire(wire)
  return { code, text: inOneLine(text) }
}

export function inOneLine(text: string): string {
  return text.replaceAll(/[\n-\r\u2028\u2029]/g, ' ')
}

/** A task failure with multi-line text. The code may come from a later version, but is sanitized. */
export function failureFromWire(wire: WireReason | undefined): Reason {
  const code = wire?.code.replaceAll(/[^A-Z0-9_]/g, '?') ?? 'CANCELLED'
  return reason(code as ReasonCode, wire?.text ?? 'gave no reason')
}
