import { join } from 'node:path'
import { Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { replaceFile } from '../fs/replace-file.ts'
import type { Calendar } from '../model/services.ts'
import { tryReadJson } from '../util/try-read.ts'
import { MAX_DRIFT_MS, type SteadyClock, systemClock } from './system-services.ts'

const FILE = 'passed-time.json'
const SAVE_INTERVAL_MS = 600_000
/** Forgetting the oldest only makes old data look younger. */
const MAX_SPANS = 1000

/** Dates that the clock ran through without a jump. */
interface Span {
  readonly from: number
  to: number
}

const Saved = Type.Object({
  uptimeMs: Type.Number(),
  spans: Type.Array(Type.Object({ from: Type.Number(), to: Type.Number() }))
})

/**
 * Records which dates a node has lived through, across restarts. A jump between two spans adds nothing to any age.
 * Time with the machine turned off is such a jump, since nothing tells it from a wrong clock.
 */
export class NodeCalendar implements Calendar {
  /** called when the clock has been set */
  onJump: (byMs: number) => void = () => undefined
  readonly #path: string
  readonly #clock: SteadyClock
  readonly #spans: Span[]
  #current: Span
  #passedMs: number
  #savedAtMs = -Infinity
  #saving = Promise.resolve()
  #isClosed = false

  constructor(dataDir: string, clock: SteadyClock = systemClock) {
    this.#path = join(dataDir, FILE)
    this.#clock = clock
    this.#passedMs = clock.passed()
    const date = clock.date()
    const saved = tryReadJson<unknown>(this.#path)
    const { uptimeMs, spans } = Value.Check(Saved, saved) ? saved : { uptimeMs: 0, spans: [] }
    const last = spans.at(-1)
    if (last !== undefined) {
      // at least this much has passed, whether or not the machine has rebooted
      const stoppedMs = clock.uptime() >= uptimeMs ? clock.uptime() - uptimeMs : clock.uptime()
      // the directory may come from another machine
      last.to += Math.max(0, Math.min(stoppedMs, date - last.to))
    }
    this.#spans = spans
    this.#current = last !== undefined && Math.abs(date - last.to) <= MAX_DRIFT_MS ? last : this.#begin(date)
  }

  readonly date = (): number => {
    const [passedMs, date] = [this.#clock.passed(), this.#clock.date()]
    this.#current.to += passedMs - this.#passedMs
    this.#passedMs = passedMs
    const jumpMs = Math.round(date - this.#current.to)
    const hasJumped = Math.abs(jumpMs) > MAX_DRIFT_MS
    if (hasJumped) this.#current = this.#begin(date)
    if (hasJumped || passedMs - this.#savedAtMs >= SAVE_INTERVAL_MS) this.#save()
    if (hasJumped) this.onJump(jumpMs)
    return date
  }

  /** A date that the clock has shown twice counts from the second time. One from before the record has its length. */
  readonly ageOf = (date: number): number => {
    this.date()
    let sinceMs = 0
    let nearest: { readonly to: number; readonly sinceMs: number } | undefined
    for (const { from, to } of this.#spans.toReversed()) {
      if (date >= from - MAX_DRIFT_MS && date <= to + MAX_DRIFT_MS) return sinceMs + Math.max(0, to - date)
      // a power cut loses the end of a span
      if (to < date && to > (nearest?.to ?? -Infinity)) nearest = { to, sinceMs }
      sinceMs += to - from
    }
    return nearest?.sinceMs ?? sinceMs
  }

  async close(): Promise<void> {
    this.date()
    this.#save()
    this.#isClosed = true
    await this.#saving
  }

  #begin(date: number): Span {
    const span = { from: date, to: date }
    if (this.#spans.push(span) > MAX_SPANS) this.#spans.shift()
    return span
  }

  /** A failed write, as on a full disk, only delays deletion. */
  #save(): void {
    if (this.#isClosed) return
    this.#savedAtMs = this.#passedMs
    const text = JSON.stringify({ uptimeMs: this.#clock.uptime(), spans: this.#spans })
    this.#saving = this.#saving.then(async () => await replaceFile(this.#path, text)).catch(() => undefined)
  }
}
