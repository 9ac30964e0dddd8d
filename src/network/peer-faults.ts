import { NightshiftError } from '../model/errors.ts'
import type { Clock } from '../model/services.ts'
import { BoundedMap } from '../util/bounded-map.ts'

type FaultReason =
  | 'FRAME_TOO_LARGE'
  | 'FRAME_TRUNCATED'
  | 'FRAME_MALFORMED'
  | 'MESSAGE_INVALID'
  | 'IDENTITY_UNSUPPORTED'
  | 'HELLO_MISSING'
  | 'HELLO_REPEATED'
  | 'VERSION_MISMATCH'
  | 'DEADLINE_PASSED'
  | 'TOO_BUSY'
  | 'MISBEHAVED'

/** Faults that happen to honest peers too, and so do not count towards a ban. */
const FORGIVEN: ReadonlySet<FaultReason> = new Set([
  'VERSION_MISMATCH',
  'DEADLINE_PASSED',
  'FRAME_TRUNCATED',
  'TOO_BUSY'
])

/** A protocol violation. It closes the connection to the peer and never stops the node. */
export class PeerFault extends NightshiftError {
  readonly reason: FaultReason

  constructor(reason: FaultReason, message: string, cause?: unknown) {
    super('NS_E_PROTOCOL', message, { cause })
    this.name = 'PeerFault'
    this.reason = reason
  }

  /** Whether this counts towards a ban. */
  get offence(): boolean {
    return !FORGIVEN.has(this.reason)
  }
}

const OFFENCES_BEFORE_BAN = 3
const FORGET_AFTER_MS = 10 * 60_000
const BAN_MS = 5 * 60_000
const REMEMBERED_PEERS = 4096

interface BanRecord {
  offences: number
  lastAt: number
  bannedUntil: number
}

/** Bans peers for five minutes after repeated protocol violations. */
export class Bans {
  readonly #records = new BoundedMap<string, BanRecord>(REMEMBERED_PEERS)
  readonly #clock: Clock
  readonly #isExempt: (peer: string) => boolean

  /** @param isExempt exempts allowlisted peers, whom a man in the middle could frame */
  constructor(clock: Clock, isExempt: (peer: string) => boolean = () => false) {
    this.#clock = clock
    this.#isExempt = isExempt
  }

  /** Returns true if this triggers a ban: three offences, each within ten minutes of the last. */
  countOffence(peer: string): boolean {
    if (this.#isExempt(peer)) return false
    const now = this.#clock.now()
    const record = this.#records.get(peer) ?? { offences: 0, lastAt: now, bannedUntil: 0 }
    if (now - record.lastAt > FORGET_AFTER_MS) record.offences = 0
    record.offences++
    record.lastAt = now
    const banned = record.offences >= OFFENCES_BEFORE_BAN
    if (banned) {
      record.bannedUntil = now + BAN_MS
      record.offences = 0
    }
    this.#records.set(peer, record)
    return banned
  }

  isBanned(peer: string): boolean {
    return (this.#records.get(peer)?.bannedUntil ?? 0) > this.#clock.now()
  }
}
