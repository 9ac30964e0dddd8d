// Lets an open dashboard outlive a restart of its node, over plain HTTP on loopback.
//
// While the node is down, another OS user may listen on the page's port and receive whatever the page sends. So a
// session dies with the node, and the page holds a ticket that it never sends or stores. Its next session's secret is
// the HMAC of a nonce under that ticket. The node makes one nonce for each port and run, and only once it listens
// there, so nothing that another listener learns is valid later.
import { createHmac, randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { readStateFile } from '../fs/read-file.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { LIMITS } from '../model/limits.ts'
import type { Session } from '../service/records.ts'
import type { Sessions } from '../service/sessions.ts'
import { tryParseJson } from '../util/json.ts'
import { createSemaphore } from '../util/limits/semaphore.ts'
import { pick } from '../util/pick.ts'

const TicketSchema = Type.Object({
  secret: Type.String(),
  userId: Type.String(),
  keyId: Type.Optional(Type.String()),
  endsAt: Type.Number(),
  port: Type.Integer({ minimum: 1, maximum: 65_535 }),
  /** the port was chosen for one run, so the node listens there again only for this page */
  isEphemeral: Type.Boolean()
})
type Ticket = Static<typeof TicketSchema>

/** How many ports of earlier runs a node opens again. */
const MAX_EARLIER_PORTS = 8

const newSecret = (): string => randomBytes(32).toString('base64url')

export class PageTickets {
  /** the API's port, if it is the same in every run */
  stablePort: number | undefined
  readonly #file: string
  /** least recently used first */
  #tickets: readonly Ticket[]
  readonly #bySession = new Map<string, Ticket>()
  readonly #nonces = new Map<number, string>()
  readonly #mutex = createSemaphore(1)

  private constructor(file: string, tickets: readonly Ticket[]) {
    this.#file = file
    this.#tickets = tickets
  }

  /** A missing or damaged file costs only a sign-in. */
  static async open(dataDir: string): Promise<PageTickets> {
    const file = join(dataDir, 'page-tickets.json')
    const stored = tryParseJson(await readStateFile(file).catch(() => '[]'))
    const tickets = Value.Check(Type.Array(TicketSchema), stored) ? stored : []
    const now = Date.now()
    return new PageTickets(
      file,
      tickets.filter(({ endsAt }) => endsAt > now)
    )
  }

  /** The ports on which pages of earlier runs may still be waiting. */
  earlierPorts(): readonly number[] {
    const ports = this.#tickets.flatMap(({ port, isEphemeral }) => (isEphemeral ? [port] : []))
    return [...new Set(ports.toReversed())].slice(0, MAX_EARLIER_PORTS)
  }

  /** Returns the secret of a session's ticket, which ends when the session would. */
  async issue(session: Session, port: number): Promise<string> {
    const ticket = this.#bySession.getOrInsertComputed(session.id, () => ({
      ...pick(session, ['userId', 'keyId', 'endsAt']),
      secret: newSecret(),
      port,
      isEphemeral: port !== this.stablePort
    }))
    if (this.#tickets.at(-1) === ticket) return ticket.secret
    const own = this.#tickets.filter(other => other.userId === ticket.userId && other !== ticket)
    const dropped = new Set([ticket, ...own.slice(0, Math.max(0, own.length - LIMITS.sessions + 1))])
    await this.#replace(dropped, [ticket])
    return ticket.secret
  }

  /** Starts the sessions of the pages that earlier runs served on this port. Returns the nonce of their secrets. */
  resume(port: number, sessions: Sessions): string {
    return this.#nonces.getOrInsertComputed(port, () => {
      const nonce = newSecret()
      const ofThisRun = new Set(this.#bySession.values())
      for (const ticket of this.#tickets) {
        if (ticket.port !== port || ofThisRun.has(ticket)) continue
        const proof = createHmac('sha256', ticket.secret).update(nonce).digest('hex')
        this.#bySession.set(sessions.resume(pick(ticket, ['userId', 'keyId', 'endsAt']), proof).id, ticket)
      }
      return nonce
    })
  }

  async revoke({ id }: Session): Promise<void> {
    const ticket = this.#bySession.get(id)
    if (ticket !== undefined) await this.#replace(new Set([ticket]), [])
  }

  async #replace(dropped: ReadonlySet<Ticket>, added: readonly Ticket[]): Promise<void> {
    this.#tickets = [...this.#tickets.filter(ticket => !dropped.has(ticket)), ...added]
    for (const [id, ticket] of this.#bySession)
      if (dropped.has(ticket) && !added.includes(ticket)) this.#bySession.delete(id)
    await this.#mutex(async () => await replaceFile(this.#file, JSON.stringify(this.#tickets)))
  }
}
