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

/** A breach of the protocol by a peer. It ends the connection to the peer, never the node. */
export class PeerFault extends NightshiftError {
  readonly reason: FaultReason

  constructor(reason: FaultReason, message: string, cause?: unknown) {
    super('NS_E_PROTOCOL', message, { cause })
    this.name = 'PeerFault'
    this.reason = reason
  }

  /** Whether repeating this earns a ban. */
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

/** Bans peers for five minutes that broke the protocol again and again. */
export class Bans {
  readonly #records = new BoundedMap<string, BanRecord>(REMEMBERED_PEERS)
  readonly #clock: Clock
  readonly #isSpared: (peer: string) => boolean

  /** @param isSpared for peers that the owner named: somebody in between can make them seem to break it */
  constructor(clock: Clock, isSpared: (peer: string) => boolean = () => false) {
    this.#clock = clock
    this.#isSpared = isSpared
  }

  /** Returns true when the offence earns a ban: it is the third, each within ten minutes of the one before. */
  countOffence(peer: string): boolean {
    if (this.#isSpared(peer)) return false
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
