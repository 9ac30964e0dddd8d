import { type Calendar, calendarOf, type Write } from '../model/services.ts'
import type { Message } from '../protocol/control.ts'

interface NodeState {
  readonly self: string
  readonly delayed: DelayedMessages
}

/** The inputs that both cores have. */
export type NodeEvent =
  | { readonly kind: 'tick' }
  | {
      readonly kind: 'peer-up'
      readonly peer: string
      readonly role: string
      /** an untrusted peer's host network, if known */
      readonly network?: string
      readonly agent?: string
    }
  | { readonly kind: 'peer-down'; readonly peer: string }
  | { readonly kind: 'message'; readonly peer: string; readonly message: Message }

export interface LogNote {
  readonly kind: 'note'
  readonly level: 'info' | 'warn'
  readonly text: string
  readonly about: Readonly<Record<string, unknown>>
}

/**
 * One turn of a node: a batch of events and their output. The event loop commits the writes in one synced batch, and
 * only then releases messages and effects. The last write of a key wins.
 */
export class NodeTurn<State extends NodeState, Effect> {
  /** steady milliseconds since the epoch, for deadlines */
  readonly now: number
  /** what the machine's clock shows, for schedules and for dates that people read */
  readonly date: number
  readonly ageOf: Calendar['ageOf']
  readonly state: State
  sends: { readonly peer: string; readonly message: Message }[] = []
  readonly effects: (Effect | LogNote)[] = []
  readonly #writes = new Map<string, Write>()

  constructor(state: State, now: number, calendar = calendarOf({ now: () => now })) {
    this.state = state
    this.now = now
    this.date = calendar.date()
    this.ageOf = calendar.ageOf
  }

  write(...writes: readonly Write[]): void {
    for (const write of writes) this.#writes.set(write.key, write)
  }

  send(peer: string, message: Message): void {
    if (peer !== this.state.self) this.sends.push({ peer, message })
  }

  /** Piggybacks a message on the next frame to this peer, or sends it on a later tick. */
  sendWithNext(peer: string, message: Message): void {
    if (peer !== this.state.self) this.state.delayed.add(peer, message, this.now)
  }

  /** Flushes these peers' delayed messages, ahead of this turn's other messages. */
  sendDelayed(peers: Iterable<string>): void {
    const waiting = [...peers].flatMap(peer => this.state.delayed.take(peer).map(message => ({ peer, message })))
    // not `unshift(...)`: an untrusted peer could queue enough to exceed the argument limit and crash the node
    if (waiting.length > 0) this.sends = [...waiting, ...this.sends]
  }

  effect(effect: Effect): void {
    this.effects.push(effect)
  }

  info(text: string, about: LogNote['about']): void {
    this.effects.push({ kind: 'note', level: 'info', text, about })
  }

  warn(text: string, about: LogNote['about']): void {
    this.effects.push({ kind: 'note', level: 'warn', text, about })
  }

  /** The writes of the turn, one for each key. */
  writes(): Write[] {
    // evaluate each lazy write once
    return [...this.#writes.values()].map(({ key, value }) => ({ key, value }))
  }
}

/**
 * Maximum delay of a message. Exceeds the usual frame interval of a busy peer, which therefore gets no extra frames.
 */
const MAX_DELAY_MS = 150

/** Messages held for the next frame to their peer, to save per-frame overhead. */
export class DelayedMessages {
  readonly #waiting = new Map<string, { readonly since: number; readonly messages: Message[]; results: number }>()

  add(peer: string, message: Message, now: number): void {
    const waiting = this.#waiting.get(peer) ?? { since: now, messages: [], results: 0 }
    this.#waiting.set(peer, waiting)
    waiting.messages.push(message)
    if (message.reveal !== undefined) waiting.results++
  }

  results(peer: string): number {
    return this.#waiting.get(peer)?.results ?? 0
  }

  peers(): readonly string[] {
    return [...this.#waiting.keys()]
  }

  /** Peers whose messages have reached the maximum delay. */
  overdue(now: number): readonly string[] {
    return [...this.#waiting].filter(([, { since }]) => now - since >= MAX_DELAY_MS).map(([peer]) => peer)
  }

  /** Removes and returns the messages for a peer, oldest first. */
  take(peer: string): readonly Message[] {
    const messages = this.#waiting.get(peer)?.messages ?? []
    this.#waiting.delete(peer)
    return messages
  }
}
