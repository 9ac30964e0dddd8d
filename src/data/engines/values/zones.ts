import { NightshiftError } from '../../../model/errors.ts'
import type { Lose } from '../losses.ts'

export const DAY_SECONDS = 86_400

/** Hours ahead of UTC. */
const ABBREVIATIONS: ReadonlyMap<string, number> = new Map(
  [
    { Z: 0, UTC: 0, GMT: 0, WET: 0, WEST: 1, BST: 1, CET: 1, CEST: 2, MEZ: 1, MESZ: 2, EET: 2, EEST: 3, MSK: 3 },
    { EST: -5, EDT: -4, CST: -6, CDT: -5, MST: -7, MDT: -6, PST: -8, PDT: -7, AKST: -9, AKDT: -8, HST: -10 },
    { AST: -4, ADT: -3, BRT: -3, SAST: 2, IDT: 3, PKT: 5, IST: 5.5, WIB: 7, HKT: 8, SGT: 8, JST: 9, KST: 9 },
    { AWST: 8, ACST: 9.5, ACDT: 10.5, AEST: 10, AEDT: 11, NZST: 12, NZDT: 13 }
  ].flatMap(region => Object.entries<number>(region as Record<never, number>))
)
/** These also name zones in China, Ireland, Israel and Arabia. */
const AMBIGUOUS: ReadonlySet<string> = new Set(['CST', 'IST', 'AST'])

const OFFSET = String.raw`(?:UTC|GMT)?[+-](?:0\d|1[0-4])(?::?(?:00|30|45))?|(?:UTC|GMT)[+-]\d(?::[34][05])?`
/** Pattern of a zone after a time. */
export const ZONE = String.raw`(?:${OFFSET}|${[...ABBREVIATIONS.keys()].join('|')})(?![\dA-Za-z]|[.:]\d)`

function offsetOf(zone: string): number {
  const [, sign, hours, minutes = 0] = /([+-])(\d\d?):?(\d\d)?/.exec(zone) ?? []
  if (sign === undefined) return (ABBREVIATIONS.get(zone) ?? 0) * 3600
  return (sign === '-' ? -60 : 60) * (Number(hours) * 60 + Number(minutes))
}

/** Clocks change on the quarter hour. */
const SLOT_SECONDS = 900
const MAX_CACHED_SLOTS = 500_000

/** The time zone of a job: that of times which name none, and the one in which days begin. All times are in seconds. */
export class TimeZone {
  readonly #fixedOffset: number | undefined
  readonly #formatter: Intl.DateTimeFormat | undefined
  readonly #isDefault: boolean
  readonly #lose: Lose | undefined
  readonly #slots = new Map<number, number>()
  readonly #written = new Map<string, number>()

  /** @param name an IANA name or an offset; UTC if not given */
  constructor(name?: string, lose?: Lose) {
    this.#lose = lose
    this.#isDefault = name === undefined
    try {
      if (name === undefined || new RegExp(`^(?:${OFFSET})$`).test(name)) this.#fixedOffset = offsetOf(name ?? 'Z')
      else this.#formatter = new Intl.DateTimeFormat('en', { timeZone: name, timeZoneName: 'longOffset' })
    } catch {
      throw new NightshiftError('NS_E_PARAMS_INVALID', `the time zone "${name}" is unknown`, {
        remedy: 'set "timezone" to a name such as Europe/Berlin, or an offset such as +02:00'
      })
    }
  }

  toLocal(utc: number): number {
    return utc + this.#offsetAt(utc)
  }

  /** A time that occurs twice when clocks go back is taken as the first. */
  toUtc(local: number, written?: string): number {
    if (written !== undefined && (this.#isDefault || !AMBIGUOUS.has(written)))
      return local - (this.#written.get(written) ?? this.#learn(written))
    const early = local - this.#offsetAt(local - DAY_SECONDS)
    return this.toLocal(early) === local ? early : local - this.#offsetAt(local + DAY_SECONDS)
  }

  #learn(zone: string): number {
    const offset = offsetOf(zone)
    if (AMBIGUOUS.has(zone))
      this.#lose?.(
        `${zone} names several zones, and reads as ${offset / 3600} h from UTC`,
        'set "timezone" to the right one'
      )
    this.#written.set(zone, offset)
    return offset
  }

  #offsetAt(utc: number): number {
    if (this.#fixedOffset !== undefined) return this.#fixedOffset
    if (this.#slots.size > MAX_CACHED_SLOTS) this.#slots.clear()
    const slot = Math.floor(utc / SLOT_SECONDS)
    return this.#slots.getOrInsertComputed(slot, () => offsetOf(this.#formatter?.format(utc * 1000) ?? 'Z'))
  }
}
