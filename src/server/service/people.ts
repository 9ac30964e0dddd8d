import { createHash, randomUUID } from 'node:crypto'
import { jwtVerify, SignJWT } from 'jose'
import pLimit from 'p-limit'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Clock, Random, Store } from '../../model/services.ts'
import type { ServiceKey } from './service-key.ts'
import { API_KEYS, ENDED_TOKENS, USERS } from './tables.ts'
import type { User, ApiKey } from './records.ts'

/** The owner of the coordinator. Commands on its machine speak for this user. */
export const OWNER = 'local'

const KEY_PREFIX = 'ns_'
const TOKEN_SECONDS = 3600
const ID_PATTERN = /^[a-z0-9][a-z0-9._-]{0,63}$/

interface PeopleContext {
  readonly store: Store
  /** for taking rights away, where `store` spares the disk: else who keeps that full would keep them */
  readonly urgentStore?: Store
  readonly key: ServiceKey
  readonly clock: Clock
  readonly random: Random
}

/** Users, their API keys, and the access tokens made from them. All are in memory; every change is on disk first. */
export class People {
  readonly #context: PeopleContext
  readonly #users = new Map<string, User>()
  readonly #keys = new Map<string, ApiKey>()
  readonly #keyIds = new Map<string, string>()
  readonly #ended = new Map<string, number>()
  readonly #oneByOne = pLimit(1)
  /** users whose last login is being written */
  readonly #signingIn = new Set<string>()

  private constructor(context: PeopleContext) {
    this.#context = context
  }

  static async open(context: PeopleContext): Promise<People> {
    const people = new People(context)
    const { store, clock } = context
    for await (const user of USERS.values(store)) people.#users.set(user.id, user)
    for await (const key of API_KEYS.values(store)) people.#remember(key)
    for await (const [id, end] of ENDED_TOKENS.entries(store)) people.#ended.set(id, end)
    if (!people.#users.has(OWNER)) {
      const owner: User = { id: OWNER, name: OWNER, email: '', role: 'admin', createdAt: clock.now() }
      await people.#save(owner)
    }
    return people
  }

  users(): readonly User[] {
    return [...this.#users.values()]
  }

  /** @throws NS_E_USER_UNKNOWN */
  user(id: string): User {
    const user = this.#users.get(id)
    if (user !== undefined) return user
    throw new NightshiftError('NS_E_USER_UNKNOWN', `there is no user ${id}`)
  }

  isAdmin(id: string): boolean {
    return this.#users.get(id)?.role === 'admin'
  }

  async addUser(user: Pick<User, 'id' | 'role'> & Partial<User>): Promise<User> {
    if (!ID_PATTERN.test(user.id))
      throw new NightshiftError('NS_E_USAGE', `"${user.id}" cannot be the id of a user`, {
        remedy: 'use up to 64 small letters, digits, dots and hyphens'
      })
    if (this.#users.has(user.id)) throw new NightshiftError('NS_E_USAGE', `there is a user ${user.id} already`)
    if (this.#users.size >= LIMITS.users)
      throw new NightshiftError('NS_E_TOO_LARGE', `there are ${LIMITS.users} users, and more are not allowed`)
    const added: User = { name: user.id, email: '', ...user, createdAt: this.#context.clock.now() }
    await this.#save(added)
    return added
  }

  /**
   * Changes what is given; `undefined` takes a field away. One change follows the other: what a user says of themselves
   * must not undo what an administrator says of them at the same time.
   * @param by the administrator who asks for it, whom the change before may have shut out
   */
  async changeUser(id: string, change: { readonly [K in keyof User]?: User[K] | undefined }, by?: User): Promise<User> {
    return await this.#oneByOne(async () => {
      if (by !== undefined && !this.isStill(by, undefined))
        throw new NightshiftError('NS_E_FORBIDDEN', `${by.id} is no administrator any more`)
      const before = this.user(id)
      const changed = { ...before, ...change, id } as User
      if (id === OWNER && (changed.role !== 'admin' || changed.disabled === true))
        throw new NightshiftError('NS_E_USAGE', `${OWNER} is the owner of this coordinator and stays its administrator`)
      const isShutOut = changed.disabled === true && before.disabled !== true
      await this.#save(changed, isShutOut || (before.role === 'admin' && changed.role !== 'admin'))
      return changed
    })
  }

  async #save(user: User, isUrgent = false): Promise<void> {
    const { store, urgentStore = store } = this.#context
    await (isUrgent ? urgentStore : store).batch([USERS.put(user.id, user)])
    this.#users.set(user.id, user)
  }

  keys(): readonly ApiKey[] {
    return [...this.#keys.values()]
  }

  keysOf(userId: string): readonly ApiKey[] {
    return [...this.#keys.values()].filter(key => key.userId === userId)
  }

  /**
   * Makes a key and returns it in clear text, for the only time.
   * @param by the key that asks for it: one that ends makes none that lasts longer
   */
  async createKey(
    userId: string,
    name: string,
    wantedEnd = Infinity,
    by = ''
  ): Promise<{ key: string; record: ApiKey }> {
    this.user(userId)
    const expiresAt = Math.min(wantedEnd, this.#keys.get(by)?.expiresAt ?? Infinity)
    const own = this.keysOf(userId)
    // those that have ended are kept to be seen, as long as there is room
    const ended = own.length < LIMITS.apiKeys ? [] : own.filter(({ id }) => this.#valid(id) === undefined)
    if (own.length - ended.length >= LIMITS.apiKeys)
      throw new NightshiftError('NS_E_TOO_LARGE', `${userId} has ${LIMITS.apiKeys} keys, and more are not allowed`)
    const key = KEY_PREFIX + Buffer.from(this.#context.random.bytes(32)).toString('base64url')
    const record: ApiKey = {
      id: randomUUID(),
      name,
      userId,
      hash: hashOf(key),
      issuedAt: this.#context.clock.now(),
      ...(expiresAt === Infinity ? {} : { expiresAt })
    }
    await this.#context.store.batch([API_KEYS.put(record.id, record), ...ended.map(({ id }) => API_KEYS.delete(id))])
    for (const { id, hash } of ended) {
      this.#keys.delete(id)
      this.#keyIds.delete(hash)
    }
    this.#remember(record)
    return { key, record }
  }

  /** Ends a key of this user, or as an administrator that of another, and with it all tokens that were made from it. */
  async revokeKey(user: User, id: string): Promise<ApiKey> {
    const key = this.#keys.get(id)
    if (key === undefined || (key.userId !== user.id && user.role !== 'admin'))
      throw new NightshiftError('NS_E_KEY_UNKNOWN', `there is no key ${id}`)
    const revoked: ApiKey = { ...key, revoked: true }
    const { store, urgentStore = store } = this.#context
    // only once, as any user could take the last of the disk with it
    if (key.revoked !== true) await urgentStore.batch([API_KEYS.put(id, revoked)])
    this.#remember(revoked)
    return revoked
  }

  #remember(key: ApiKey): void {
    this.#keys.set(key.id, key)
    this.#keyIds.set(key.hash, key.id)
  }

  /** Gives an access token for an API key. */
  async signIn(apiKey: string): Promise<{ readonly token: string; readonly expiresInSeconds: number }> {
    const key = this.#keyOf(apiKey.trim())
    if (key === undefined) throw unauthorized('this API key is not valid, or not any more')
    const now = this.#context.clock.now()
    await this.#noteLogin(key.userId, now)
    const seconds = Math.floor(Math.min(TOKEN_SECONDS, ((key.expiresAt ?? Infinity) - now) / 1000))
    const token = await new SignJWT({ key: key.id })
      .setProtectedHeader({ alg: 'HS256' })
      .setSubject(key.userId)
      .setJti(randomUUID())
      .setExpirationTime(Math.floor(now / 1000) + seconds)
      .sign(this.#context.key.for('tokens'))
    return { token, expiresInSeconds: seconds }
  }

  /** One write of a user at a time: from many addresses she can sign in faster than the disk writes, and all wait. */
  async #noteLogin(userId: string, lastLogin: number): Promise<void> {
    if (this.#signingIn.has(userId)) return
    this.#signingIn.add(userId)
    // who frees a full disk has to sign in first
    await this.changeUser(userId, { lastLogin }).catch(() => undefined)
    this.#signingIn.delete(userId)
  }

  /**
   * Who shows this token, or API key, and the ids of both.
   * @throws NS_E_UNAUTHORIZED
   */
  async authenticate(credential: string): Promise<{ user: User; keyId: string; tokenId: string | undefined }> {
    const isKey = credential.startsWith(KEY_PREFIX)
    const token = isKey ? undefined : await this.#tokenOf(credential)
    const key = isKey ? this.#keyOf(credential) : token?.key
    const user = this.#users.get(key?.userId ?? '')
    if (key !== undefined && user !== undefined && user.disabled !== true)
      return { user, keyId: key.id, tokenId: token?.id }
    throw unauthorized('the request carries no valid access token or API key')
  }

  /** Ends a token before its time. */
  async signOut(token: string): Promise<void> {
    const found = await this.#tokenOf(token)
    if (found === undefined) return
    const { store, clock } = this.#context
    const now = clock.now()
    const old: string[] = []
    // one user can have a few hundred thousand, and those behind the first that counts go within its hour
    for (const [id, end] of this.#ended) {
      if (end >= now) break
      this.#ended.delete(id)
      old.push(id)
    }
    // first here, as the disk may be full
    this.#ended.set(found.id, found.endsAt)
    await store.batch([ENDED_TOKENS.put(found.id, found.endsAt), ...old.map(id => ENDED_TOKENS.delete(id))])
  }

  isSignedOut(tokenId: string | undefined): boolean {
    return tokenId !== undefined && this.#ended.has(tokenId)
  }

  /**
   * The user of an API key, or of a session that began with it.
   * @throws NS_E_UNAUTHORIZED
   */
  userOfKey(credential: { readonly apiKey: string } | { readonly keyId: string }): { user: User; keyId: string } {
    const key = 'apiKey' in credential ? this.#keyOf(credential.apiKey.trim()) : this.#valid(credential.keyId)
    const user = this.#users.get(key?.userId ?? '')
    if (key === undefined || user === undefined || user.disabled === true)
      throw unauthorized('this API key is not valid, or not any more')
    return { user, keyId: key.id }
  }

  /** Whether a user may go on with what they began: they were not shut out since, nor lost a right or their key. */
  isStill({ id, role }: User, keyId: string | undefined): boolean {
    const user = this.#users.get(id)
    return user?.role === role && user.disabled !== true && (keyId === undefined || this.#valid(keyId) !== undefined)
  }

  /** The same as a check, for a request that has waited: its sender can choose for how long. */
  rightOf({ user, keyId }: { readonly user: User; readonly keyId: string | undefined }): () => void {
    return () => {
      if (!this.isStill(user, keyId)) throw rightEnded()
    }
  }

  #keyOf(clearText: string): ApiKey | undefined {
    return this.#valid(this.#keyIds.get(hashOf(clearText)))
  }

  #valid(keyId: string | undefined): ApiKey | undefined {
    const key = this.#keys.get(keyId ?? '')
    if (key === undefined || key.revoked === true || (key.expiresAt ?? Infinity) <= this.#context.clock.now())
      return undefined
    return key
  }

  async #tokenOf(token: string) {
    const { key, clock } = this.#context
    const verified = await jwtVerify<{ readonly key: string }>(token, key.for('tokens'), {
      algorithms: ['HS256'],
      currentDate: new Date(clock.now())
    }).catch(() => undefined)
    const { jti: id = '', exp = 0, key: keyId } = verified?.payload ?? {}
    const apiKey = this.#valid(keyId)
    return apiKey === undefined || this.#ended.has(id) ? undefined : { id, endsAt: exp * 1000, key: apiKey }
  }
}

export const rightEnded = (): NightshiftError =>
  new NightshiftError('NS_E_UNAUTHORIZED', 'the key or the right of this request ended while it waited')

const hashOf = (key: string): string => createHash('sha256').update(key).digest('hex')

function unauthorized(message: string): NightshiftError {
  return new NightshiftError('NS_E_UNAUTHORIZED', message, {
    remedy: 'make a key with "nightshift key create NAME" on the coordinator\'s machine, and send it as Authorization'
  })
}
