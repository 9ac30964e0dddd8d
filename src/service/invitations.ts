import { hash } from 'node:crypto'
import { hostname } from 'node:os'
import type { CoordinatorAccess } from '../coordinator/access/coordinator-access.ts'
import { createSemaphore } from '../util/limits/semaphore.ts'
import { NightshiftError } from '../model/errors.ts'
import {
  type Contact,
  coordinatorName,
  loginStatement,
  privateCoordinatorError,
  descriptionLine
} from '../model/invitation.ts'
import { shortPeer } from '../model/labels.ts'
import { LIMITS } from '../model/limits.ts'
import type { Clock, Random, Store } from '../model/services.ts'
import { writeInvitation, writeLoginCode } from '../network/invitation.ts'
import { verifySignature } from '../protocol/signing.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import type { JoinCodes } from './join-codes.ts'
import type { InvitationRecord, User } from './records.ts'
import { INVITATIONS, PEER_API } from './tables.ts'
import type { UserRegistry } from './users.ts'
import { originOf, originsAt } from './page-origins.ts'

const INVITATION_ID_BYTES = 8
const LOGIN_SECRET_BYTES = 16
const MAX_LOGIN_CODES = 1000
/** How long the page's origins are cached. Listing this machine's addresses is too slow for each request. */
const ORIGINS_MS = 5000
/** A worker without earnings may log in this often, and only while the coordinator has fewer users than this. */
const UNPAID = { logins: 5, users: LIMITS.users / 10 } as const

interface InvitationContext {
  readonly store: Store
  readonly clock: Clock
  readonly random: Random
  readonly people: UserRegistry
  readonly coordinator: Pick<CoordinatorAccess, 'status' | 'ledger' | 'acceptInvitations'>
  readonly joinCodes: Pick<JoinCodes, 'network'>
  /** the public page's TLS certificate, PEM */
  readonly certificate?: string | undefined
}

export interface NewInvitation {
  /** renames the coordinator; default: its current name */
  readonly name?: string
  /** tells volunteers what their machines work on; default: the current one */
  readonly description?: string
  /** default: until revoked */
  readonly lifeMs?: number
  /** whether volunteers may log in and spend their earnings; default true */
  readonly spending?: boolean
  /** multiaddrs to try before the coordinator's own */
  readonly addresses?: readonly string[]
  /** opens the public page; default false */
  readonly web?: boolean
  /** where a reverse proxy serves the page; implies `web` */
  readonly url?: string
}

export type InvitationView = InvitationRecord & {
  readonly invitation: string
  /** of the public page */
  readonly link?: string | undefined
}

/** A new API key, and whose it is. */
export interface Login {
  readonly user: string
  readonly key: string
}

interface PendingLogin {
  readonly userId: string
  readonly endsAt: number
  /** the administrator who made the code, and their key; the code ends with their access */
  readonly by: { readonly user: User; readonly keyId: string | undefined }
}

/**
 * The two ways in for someone who has no API key. An invitation is public: it lets volunteers' workers in, and lets
 * the holder of a worker's key become a member who is funded by that worker's earnings. A login code is a secret that
 * yields a key of an existing user, once. Codes are kept in memory, so a restart ends them.
 */
export class Invitations {
  readonly #context: InvitationContext
  readonly #invitations = new Map<string, InvitationRecord>()
  /** by the hash of the secret */
  readonly #loginCodes = new BoundedMap<string, PendingLogin>(MAX_LOGIN_CODES)
  readonly #mutex = createSemaphore(1)
  /** stored with the first invitation or login code */
  #published: { readonly name?: string; readonly description?: string } | undefined
  #origins: { readonly at: number; readonly list: readonly string[] } | undefined

  private constructor(context: InvitationContext) {
    this.#context = context
  }

  static async open(context: InvitationContext): Promise<Invitations> {
    const invitations = new Invitations(context)
    for await (const record of INVITATIONS.values(context.store)) invitations.#invitations.set(record.id, record)
    invitations.#published = await PEER_API.get(context.store)
    invitations.#noteChange()
    return invitations
  }

  /** Whether the API is served over libp2p. */
  get servesPeers(): boolean {
    return this.#published !== undefined
  }

  /** Whether the public page is served. Once it is closed, it only lets volunteers export their keys. */
  get servesWeb(): boolean {
    for (const { web } of this.#invitations.values()) if (web !== undefined) return true
    return false
  }

  /** The valid invitations that open the public page, newest first. */
  forWeb(): readonly InvitationView[] {
    return this.#webRecords().map(record => this.#view(record))
  }

  /** The origins whose tabs may connect. The first is that of the newest link. */
  webOrigins(): readonly string[] {
    const at = this.#context.clock.now()
    if (this.#origins === undefined || Math.abs(at - this.#origins.at) > ORIGINS_MS)
      this.#origins = { at, list: [...new Set(this.#webRecords().flatMap(record => this.#originsOf(record)))] }
    return this.#origins.list
  }

  /** The coordinator's public name; undefined before its first invitation. */
  get name(): string | undefined {
    return this.#published?.name
  }

  get description(): string {
    return this.#published?.description ?? ''
  }

  /** @throws NS_E_INVITATION in a private network */
  async create(wanted: NewInvitation): Promise<InvitationView> {
    const { name: given, description, lifeMs, spending = true, addresses = [], url, web = url !== undefined } = wanted
    const { coordinator, clock, random, store } = this.#context
    if (coordinator.status().isPrivate) throw privateCoordinatorError()
    const name = coordinatorName(given ?? this.name ?? hostname())
    if (name === '') throw new NightshiftError('NS_E_USAGE', 'the name is empty')
    return await this.#mutex(async () => {
      const createdAt = clock.now()
      const record: InvitationRecord = {
        id: random.bytes(INVITATION_ID_BYTES).toHex(),
        name,
        createdAt,
        spending,
        addresses,
        ...(web ? { web: url === undefined ? {} : { origin: originOf(url) } } : {}),
        ...(lifeMs === undefined ? {} : { expiresAt: createdAt + lifeMs })
      }
      const view = this.#view(record)
      if (web && view.link === undefined) throw this.#noLinkError()
      const ended = this.#makeRoom()
      const published = { name, description: descriptionLine(description ?? this.description) }
      await store.batch([
        INVITATIONS.put(record.id, record),
        PEER_API.put(published),
        ...ended.map(id => INVITATIONS.delete(id))
      ])
      for (const id of ended) this.#invitations.delete(id)
      this.#invitations.set(record.id, record)
      this.#published = published
      this.#noteChange()
      return view
    })
  }

  /** Oldest first. The texts have the coordinator's current addresses. */
  list(): readonly InvitationView[] {
    return [...this.#invitations.values()].sort((a, b) => a.createdAt - b.createdAt).map(record => this.#view(record))
  }

  /** Those who have used the invitation keep lending, and keep their logins. */
  async revoke(id: string): Promise<void> {
    await this.#mutex(async () => {
      const record = this.#invitations.get(id)
      if (record === undefined)
        throw new NightshiftError('NS_E_INVITATION', `there is no invitation ${id}`, {
          remedy: '"nightshift invite list" shows the ids'
        })
      const revoked: InvitationRecord = { ...record, revoked: true }
      await this.#context.store.batch([INVITATIONS.put(id, revoked)])
      this.#invitations.set(id, revoked)
      this.#noteChange()
    })
  }

  /** @throws NS_E_INVITATION if it is unknown, revoked or expired */
  valid(id: string): InvitationRecord {
    const record = this.#invitations.get(id)
    if (record === undefined) throw new NightshiftError('NS_E_INVITATION', 'the coordinator has no such invitation')
    const why = this.#whyEnded(record)
    if (why !== undefined) throw new NightshiftError('NS_E_INVITATION', `this invitation ${why}`)
    return record
  }

  /** Logs in the holder of a worker's key, as a member who spends that worker's earnings. */
  async logInWorker(id: string, worker: string, signature: Uint8Array): Promise<Login> {
    const { coordinator, people } = this.#context
    if (!this.valid(id).spending)
      throw new NightshiftError('NS_E_FORBIDDEN', 'this invitation is for lending only', {
        remedy: "ask the coordinator's operator for one that allows spending"
      })
    if (!verifySignature(worker, loginStatement(coordinator.status().peerId, id), signature))
      throw new NightshiftError('NS_E_UNAUTHORIZED', "the signature is not that of the worker's key", {
        remedy: 'run "nightshift login INVITATION" on the machine that lends'
      })
    return await this.#mutex(async () => {
      const user = await this.#memberFor(worker)
      await coordinator.ledger.linkWorker(worker, user.id)
      const { key } = await people.createKey(user.id, 'login with an invitation')
      return { user: user.id, key }
    })
  }

  /** Makes a one-time code that logs another machine in as this user. */
  async createLoginCode(
    pending: Omit<PendingLogin, 'endsAt'>,
    addresses: readonly string[] = []
  ): Promise<{ readonly code: string; readonly endsAt: number }> {
    const { clock, people, random, store } = this.#context
    people.user(pending.userId)
    const secret = random.bytes(LOGIN_SECRET_BYTES).toHex()
    const code = writeLoginCode({ ...this.#contact(this.name ?? coordinatorName(hostname()), addresses), id: secret })
    await this.#mutex(async () => {
      if (this.#published !== undefined) return
      await store.batch([PEER_API.put({})])
      this.#published = {}
    })
    const endsAt = clock.now() + LIMITS.loginCodeMs
    this.#loginCodes.set(hash('sha256', secret), { ...pending, endsAt })
    return { code, endsAt }
  }

  /** @param keyName names the new API key in lists */
  async redeemLoginCode(secret: string, keyName: string): Promise<Login> {
    const { clock, people } = this.#context
    const pending = this.#loginCodes.get(hash('sha256', secret))
    this.#loginCodes.delete(hash('sha256', secret))
    if (pending === undefined || pending.endsAt < clock.now())
      throw new NightshiftError('NS_E_INVITATION', 'this login code was used already, or has expired', {
        remedy: '"nightshift login --new" on the coordinator\'s machine prints another'
      })
    people.accessCheck(pending.by)()
    const { key } = await people.createKey(pending.userId, keyName, Infinity, pending.by.keyId)
    return { user: pending.userId, key }
  }

  /**
   * Anyone can make a worker's key and log in. Such a member may store and run nothing before they have had funds.
   * @throws NS_E_FUNDS
   */
  requireContribution({ id, worker }: User): void {
    if (worker === undefined || this.#context.coordinator.ledger.wasEverFunded(id, worker)) return
    throw new NightshiftError(
      'NS_E_FUNDS',
      `your machine ${shortPeer(worker)} has not been paid for any work here yet`,
      { remedy: 'keep lending: results are paid when their job ends, or after 15 minutes. Or redeem a coupon' }
    )
  }

  async #memberFor(worker: string): Promise<User> {
    const { coordinator, people } = this.#context
    const id = `lender-${hash('sha256', worker).slice(0, 12)}`
    const users = people.users()
    const known = users.find(user => user.id === id)
    const linked = coordinator.ledger.linkedUser(worker) ?? id
    if (linked !== id || (known !== undefined && known.worker !== worker))
      throw new NightshiftError('NS_E_FORBIDDEN', "the operator has assigned this machine's earnings to another user", {
        remedy: 'ask the operator for a code from "nightshift login --new --user NAME"'
      })
    if (known?.disabled === true) throw new NightshiftError('NS_E_FORBIDDEN', `${id} is disabled`)
    // Workers' keys cost nothing, so those that have earned nothing get few records.
    const isFull = known === undefined ? users.length >= UNPAID.users : people.keysOf(id).length >= UNPAID.logins
    if (isFull && !coordinator.ledger.wasEverFunded(id, worker))
      throw new NightshiftError('NS_E_TOO_LARGE', 'this coordinator takes no more logins without earnings', {
        remedy: 'log in once this machine has been paid'
      })
    if (known !== undefined) return known
    return await people.addUser({ id, name: `lender of ${shortPeer(worker)}`, role: 'member', worker })
  }

  #noteChange(): void {
    this.#origins = undefined
    const open = [...this.#invitations.values()].filter(({ revoked }) => revoked !== true)
    this.#context.coordinator.acceptInvitations(open.map(({ id, expiresAt }) => ({ id, expiresAt })))
  }

  #whyEnded({ revoked, expiresAt = Infinity }: InvitationRecord): string | undefined {
    if (revoked === true) return 'was revoked'
    return expiresAt <= this.#context.clock.now() ? `expired at ${new Date(expiresAt).toISOString()}` : undefined
  }

  /** The ids to delete so that one more fits. */
  #makeRoom(): readonly string[] {
    if (this.#invitations.size < LIMITS.invitations) return []
    const ended = [...this.#invitations.values()].filter(record => this.#whyEnded(record) !== undefined)
    if (ended.length > 0) return ended.map(({ id }) => id)
    throw new NightshiftError('NS_E_TOO_LARGE', `the limit of ${LIMITS.invitations} invitations is reached`, {
      remedy: 'revoke one with "nightshift invite revoke ID"'
    })
  }

  #view(record: InvitationRecord): InvitationView {
    const contact = this.#contact(record.name, record.addresses)
    const [origin] = this.#originsOf(record)
    const link = origin === undefined ? {} : { link: `${origin}/` }
    return { ...record, invitation: writeInvitation({ ...contact, id: record.id }), ...link }
  }

  #webRecords(): readonly InvitationRecord[] {
    const records = [...this.#invitations.values()].filter(
      it => it.web !== undefined && this.#whyEnded(it) === undefined
    )
    return records.sort((a, b) => b.createdAt - a.createdAt)
  }

  #originsOf({ web, name, addresses }: InvitationRecord): readonly string[] {
    if (web === undefined) return []
    if (web.origin !== undefined) return [web.origin]
    return originsAt(this.#contact(name, addresses).addresses, this.#context.certificate)
  }

  #noLinkError(): NightshiftError {
    const why =
      this.#context.certificate === undefined
        ? 'this coordinator has no address that a browser can reach'
        : "the certificate covers none of this coordinator's addresses"
    return new NightshiftError('NS_E_INVITATION', why, {
      remedy: 'name one with --address HOST:PORT, or that of a reverse proxy with --url https://HOST'
    })
  }

  #contact(name: string, preferred: readonly string[]): Contact {
    const { addresses, networkKey } = this.#context.joinCodes.network()
    return {
      name,
      peer: this.#context.coordinator.status().peerId,
      addresses: [...new Set([...preferred, ...addresses])],
      networkKey: networkKey === undefined ? undefined : networkKey.toHex()
    }
  }
}
