import { createHash, timingSafeEqual } from 'node:crypto'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Clock, Random, Store } from '../model/services.ts'
import { SESSIONS } from './tables.ts'
import type { Session } from './records.ts'
import { pick } from '../util/pick.ts'

type Link = Pick<Session, 'userId' | 'keyId' | 'endsAt'>

type Principal = Pick<Session, 'userId' | 'keyId'>

/** The secrets of a session, which only its browser has. */
interface NewSession {
  readonly cookie: string
  readonly proof: string
  readonly endsAt: number
}

/** Lifetimes of a session and of an unused sign-in link. */
const SESSION_MS = 30 * 86_400_000
const LINK_MS = 10 * 60_000

interface SessionContext {
  readonly store?: Store
  readonly clock: Clock
  readonly random: Random
}

/**
 * Dashboard sessions and one-time sign-in links. Cookies are sent to every port of a host, including other OS users'
 * servers, so a session also needs a second secret that is scoped to its origin.
 */
export class Sessions {
  readonly #context: SessionContext
  readonly #sessions = new Map<string, Session>()
  readonly #links = new Map<string, Link>()

  /** Without a store, sessions last only as long as the process. */
  constructor(context: SessionContext) {
    this.#context = context
  }

  /** Restores persisted (HTTPS) sessions. */
  static async open(context: SessionContext & { readonly store: Store }): Promise<Sessions> {
    const sessions = new Sessions(context)
    for await (const session of SESSIONS.values(context.store)) sessions.#sessions.set(session.id, session)
    return sessions
  }

  link(principal: Principal): { readonly code: string; readonly endsAt: number } {
    const code = this.#secret()
    const endsAt = this.#context.clock.now() + LINK_MS
    this.#links.set(hashOf(code), { ...principal, endsAt })
    for (const id of excessIds(LIMITS.signInLinks, this.#links, principal)) this.#links.delete(id)
    return { code, endsAt }
  }

  userOfLink(code: string): string | undefined {
    return this.#links.get(hashOf(code))?.userId
  }

  /**
   * Redeems a sign-in link.
   * @param present the user already signed in to this browser; guards against login CSRF
   * @throws NS_E_UNAUTHORIZED if the link is used or expired; NS_E_USAGE if it is another user's, in which case it
   * stays valid
   */
  async openLink(code: string, isSecure: boolean, present?: string): Promise<NewSession> {
    const id = hashOf(code)
    const link = this.#links.get(id)
    if (link !== undefined && present !== undefined && link.userId !== present)
      throw new NightshiftError(
        'NS_E_USAGE',
        `you are signed in as ${present}, and this link belongs to ${link.userId}`,
        { remedy: 'sign out first to switch users' }
      )
    this.#links.delete(id)
    if (link === undefined || link.endsAt <= this.#context.clock.now())
      throw new NightshiftError('NS_E_UNAUTHORIZED', 'this link was opened before, or is older than ten minutes', {
        remedy: 'make a new one with "nightshift open"'
      })
    return await this.begin(pick(link, ['userId', 'keyId']), isSecure)
  }

  /**
   * @param isSecure whether the browser uses HTTPS. Otherwise it would send both secrets to whatever takes over a
   * stopped node's port, so the session is not persisted.
   */
  async begin(principal: Principal, isSecure: boolean): Promise<NewSession> {
    const { clock, store } = this.#context
    const now = clock.now()
    const [cookie, proof] = [this.#secret(), this.#secret()]
    const session: Session = { ...principal, id: hashOf(cookie), proof: hashOf(proof), endsAt: now + SESSION_MS }
    const old = [...this.#sessions.values()].filter(({ endsAt }) => endsAt <= now).map(({ id }) => id)
    old.push(...excessIds(LIMITS.sessions - 1, this.#sessions, principal))
    const kept = isSecure ? [SESSIONS.put(session.id, session)] : []
    // Update memory first, or hundreds of concurrent sign-ins would each delete the same sessions.
    for (const id of old) this.#sessions.delete(id)
    this.#sessions.set(session.id, session)
    await store?.batch([...kept, ...old.map(id => SESSIONS.delete(id))])
    return { cookie, proof, endsAt: session.endsAt }
  }

  /** Continues a session of an earlier run. It has no cookie: its one secret stays in the tab that resumed it. */
  resume(earlier: Link, proof: string): Session {
    const session: Session = { ...earlier, id: hashOf(proof), proof: hashOf(proof) }
    this.#sessions.set(session.id, session)
    return session
  }

  /** The session of a browser that has both secrets. */
  find(cookie: string, proof: string): Session | undefined {
    const session = this.#sessions.get(hashOf(cookie))
    if (session === undefined || session.endsAt <= this.#context.clock.now()) return undefined
    return timingSafeEqual(Buffer.from(session.proof), Buffer.from(hashOf(proof))) ? session : undefined
  }

  /** Finds a session by its proof alone, which does not authenticate a request. */
  withProof(proof: string): Session | undefined {
    const [hash, now] = [hashOf(proof), this.#context.clock.now()]
    return this.#sessions.values().find(session => session.proof === hash && session.endsAt > now)
  }

  async end({ id }: Session): Promise<void> {
    await this.#context.store?.batch([SESSIONS.delete(id)])
    this.#sessions.delete(id)
  }

  #secret(): string {
    return Buffer.from(this.#context.random.bytes(32)).toString('base64url')
  }
}

const hashOf = (secret: string): string => createHash('sha256').update(secret).digest('hex')

/** Ids of the user's oldest entries in excess of `maxCount`. */
function excessIds(maxCount: number, all: ReadonlyMap<string, Principal>, { userId }: Principal): readonly string[] {
  const own = [...all].filter(([, principal]) => principal.userId === userId).map(([id]) => id)
  return own.slice(0, Math.max(0, own.length - maxCount))
}
