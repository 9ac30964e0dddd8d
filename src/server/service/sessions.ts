import { createHash, timingSafeEqual } from 'node:crypto'
import { NightshiftError } from '../../model/errors.ts'
import type { Clock, Random, Store } from '../../model/services.ts'
import { SESSIONS } from './tables.ts'
import type { Session } from './records.ts'

interface Link {
  readonly userId: string
  readonly keyId?: string
  readonly endsAt: number
}

type Whose = Pick<Session, 'userId' | 'keyId'>

/** The secrets of a session, which only its browser has. */
interface NewSession {
  readonly cookie: string
  readonly proof: string
  readonly endsAt: number
}

/** Longest life of a session, and of a link that was not opened, milliseconds. */
const SESSION_MS = 30 * 86_400_000
const LINK_MS = 10 * 60_000
/** Of one user: somebody who signs in again and again ends only sessions of their own. */
const MAX_SESSIONS = 100
const MAX_LINKS = 10

interface SessionContext {
  readonly store?: Store
  readonly clock: Clock
  readonly random: Random
}

/**
 * Browsers that are signed in, and links that sign one in, each once. A cookie goes to every port of a machine, also to
 * the servers of its other users. So a session has a second secret, which the browser shows to its own address only.
 */
export class Sessions {
  readonly #context: SessionContext
  readonly #sessions = new Map<string, Session>()
  readonly #links = new Map<string, Link>()

  /** Sessions that end with the process. */
  constructor(context: SessionContext) {
    this.#context = context
  }

  /** Secure sessions last, so those of earlier starts are there again. */
  static async open(context: SessionContext & { readonly store: Store }): Promise<Sessions> {
    const sessions = new Sessions(context)
    for await (const session of SESSIONS.values(context.store)) sessions.#sessions.set(session.id, session)
    return sessions
  }

  /** Makes the secret of a link that signs a browser in for this user. */
  link(whose: Whose): { readonly code: string; readonly endsAt: number } {
    const code = this.#secret()
    const endsAt = this.#context.clock.now() + LINK_MS
    this.#links.set(hashOf(code), { ...whose, endsAt })
    for (const id of beyond(MAX_LINKS, this.#links, whose)) this.#links.delete(id)
    return { code, endsAt }
  }

  /** Whom a link would sign in that was not opened yet. */
  userOfLink(code: string): string | undefined {
    return this.#links.get(hashOf(code))?.userId
  }

  /**
   * @param present who is signed in where the link was opened. Another user may have made it, to be sent what this
   *   browser sends from then on.
   * @throws NS_E_UNAUTHORIZED when it was opened before, or is too old; NS_E_USAGE when it is of another user: then it
   *   can be opened again
   */
  async openLink(code: string, isSecure: boolean, present?: string): Promise<NewSession> {
    const id = hashOf(code)
    const link = this.#links.get(id)
    if (link !== undefined && present !== undefined && link.userId !== present)
      throw new NightshiftError('NS_E_USAGE', `you are signed in as ${present}, and this link is of ${link.userId}`, {
        remedy: 'sign out first, if you mean to change'
      })
    this.#links.delete(id)
    if (link === undefined || link.endsAt <= this.#context.clock.now())
      throw new NightshiftError('NS_E_UNAUTHORIZED', 'this link was opened before, or is older than ten minutes', {
        remedy: 'make a new one with "nightshift open"'
      })
    const { userId, keyId } = link
    return await this.begin({ userId, ...(keyId === undefined ? {} : { keyId }) }, isSecure)
  }

  /**
   * @param isSecure whether the browser sees by a certificate whom it talks to. Without one it shows both secrets to
   *   whatever listens at the port of a node that has stopped, so the session ends with the process.
   */
  async begin(whose: Whose, isSecure: boolean): Promise<NewSession> {
    const { clock, store } = this.#context
    const now = clock.now()
    const [cookie, proof] = [this.#secret(), this.#secret()]
    const session: Session = { ...whose, id: hashOf(cookie), proof: hashOf(proof), endsAt: now + SESSION_MS }
    const old = [...this.#sessions.values()].filter(({ endsAt }) => endsAt <= now).map(({ id }) => id)
    old.push(...beyond(MAX_SESSIONS - 1, this.#sessions, whose))
    const kept = isSecure ? [SESSIONS.put(session.id, session)] : []
    // first here: of hundreds that come together, each would remove all the old ones again
    for (const id of old) this.#sessions.delete(id)
    this.#sessions.set(session.id, session)
    await store?.batch([...kept, ...old.map(id => SESSIONS.delete(id))])
    return { cookie, proof, endsAt: session.endsAt }
  }

  /** The session of a browser that has both secrets. */
  find(cookie: string, proof: string): Session | undefined {
    const session = this.#sessions.get(hashOf(cookie))
    if (session === undefined || session.endsAt <= this.#context.clock.now()) return undefined
    return timingSafeEqual(Buffer.from(session.proof), Buffer.from(hashOf(proof))) ? session : undefined
  }

  /** The session of which a page keeps this secret. That alone gives no right. */
  withProof(proof: string): Session | undefined {
    const [hash, now] = [hashOf(proof), this.#context.clock.now()]
    return [...this.#sessions.values()].find(session => session.proof === hash && session.endsAt > now)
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

/** The oldest ones that a user has beyond `most`. */
function beyond(most: number, all: ReadonlyMap<string, Whose>, { userId }: Whose): readonly string[] {
  const own = [...all].filter(([, whose]) => whose.userId === userId).map(([id]) => id)
  return own.slice(0, Math.max(0, own.length - most))
}
