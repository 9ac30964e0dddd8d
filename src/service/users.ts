import { createHash, randomUUID } from 'node:crypto'
import { jwtVerify, SignJWT } from 'jose'
import { createSemaphore } from '../util/limits/semaphore.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Clock, Random, Store } from '../model/services.ts'
import type { ServiceKey } from './service-key.ts'
import { API_KEYS, REVOKED_TOKENS, USERS } from './tables.ts'
import type { User, ApiKey } from './records.ts'

/** The coordinator's owner. The local token authenticates as this user. */
export const OWNER = 'local'

const KEY_PREFIX = 'ns_'
const TOKEN_SECONDS = 3600
const ID_PATTERN = /^[a-z0-9][a-z0-9._-]{0,63}$/

interface UserRegistryContext {
  readonly store: Store
  /** bypasses the disk reserve, so that a user cannot block a revocation by filling the disk */
  readonly urgentStore?: Store
  readonly key: ServiceKey
  readonly clock: Clock
  readonly random: Random
}

interface KeyOptions extends Pick<ApiKey, 'scope'> {
  /** the key's random bytes; a key that exists already is returned as it is */
  readonly seed?: Uint8Array | undefined
  readonly key?: string
}

/** Users, API keys and access tokens. Cached in memory; changes are written to disk first. */
export class UserRegistry {
  readonly #context: UserRegistryContext
  readonly #users = new Map<string, User>()
  readonly #keys = new Map<string, ApiKey>()
  readonly #keyIds = new Map<string, string>()
  readonly #revokedTokens = new Map<string, number>()
  readonly #mutex = createSemaphore(1)
  readonly #keyMutex = createSemaphore(1)
  /** users whose last login is being written */
  readonly #signingIn = new Set<string>()

  private constructor(context: UserRegistryContext) {
    this.#context = context
  }

  static async open(context: UserRegistryContext): Promise<UserRegistry> {
    const people = new UserRegistry(context)
    const { store, clock } = context
    for await (const user of USERS.values(store)) people.#users.set(user.id, user)
    for await (const key of API_KEYS.values(store)) people.#remember(key)
    for await (const [id, end] of REVOKED_TOKENS.entries(store)) people.#revokedTokens.set(id, end)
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
        remedy: 'use up to 64 lowercase letters, digits, dots and hyphens'
      })
    if (this.#users.has(user.id)) throw new NightshiftError('NS_E_USAGE', `there is a user ${user.id} already`)
    if (this.#users.size >= LIMITS.users)
      throw new NightshiftError('NS_E_TOO_LARGE', `there are ${LIMITS.users} users, and more are not allowed`)
    const added: User = { name: user.id, email: '', ...user, createdAt: this.#context.clock.now() }
    await this.#save(added)
    return added
  }

  /**
   * Updates the given fields; `undefined` clears one. Changes are serialized, so that a profile update cannot
   * overwrite an administrator's concurrent change.
   * @param by the requesting administrator, rechecked because a queued change may have disabled them
   */
  async changeUser(id: string, change: { readonly [K in keyof User]?: User[K] | undefined }, by?: User): Promise<User> {
    return await this.#mutex(async () => {
      if (by !== undefined && !this.isStillAuthorized(by, undefined))
        throw new NightshiftError('NS_E_FORBIDDEN', `${by.id} is no longer an administrator`)
      const before = this.user(id)
      const changed = { ...before, ...change, id } as User
      if (id === OWNER && (changed.role !== 'admin' || changed.disabled === true))
        throw new NightshiftError('NS_E_USAGE', `${OWNER} is the owner of this coordinator and stays its administrator`)
      const isBeingDisabled = changed.disabled === true && before.disabled !== true
      await this.#save(changed, isBeingDisabled || (before.role === 'admin' && changed.role !== 'admin'))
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
   * Creates an API key. Its plaintext cannot be retrieved later.
   * @param by id of the requesting key, whose expiry caps that of the new one
   */
  async createKey(
    userId: string,
    name: string,
    requestedExpiry = Infinity,
    by = '',
    { scope, seed, key = this.#newKey(seed) }: KeyOptions = {}
  ): Promise<{ key: string; record: ApiKey }> {
    return await this.#keyMutex(async () => {
      const hash = scope === undefined ? hashOf(key) : metricsHashOf(key)
      const known = this.#keys.get(this.#keyIds.get(hash) ?? '')
      const wanted = { name, userId, hash, ...(scope === undefined ? {} : { scope }) }
      return { key, record: known ?? (await this.#addKey(wanted, requestedExpiry, by)) }
    })
  }

  async #addKey(wanted: Omit<ApiKey, 'id' | 'issuedAt'>, requestedExpiry: number, by: string): Promise<ApiKey> {
    const { userId } = wanted
    this.user(userId)
    const expiresAt = Math.min(requestedExpiry, this.#keys.get(by)?.expiresAt ?? Infinity)
    const own = this.keysOf(userId)
    // Expired and revoked keys stay listed until the quota is reached.
    const ended = own.length < LIMITS.apiKeys ? [] : own.filter(({ id }) => this.#valid(id) === undefined)
    if (own.length - ended.length >= LIMITS.apiKeys)
      throw new NightshiftError('NS_E_TOO_LARGE', `${userId} has ${LIMITS.apiKeys} keys, and more are not allowed`)
    const record: ApiKey = {
      id: randomUUID(),
      ...wanted,
      issuedAt: this.#context.clock.now(),
      ...(expiresAt === Infinity ? {} : { expiresAt })
    }
    await this.#context.store.batch([API_KEYS.put(record.id, record), ...ended.map(({ id }) => API_KEYS.delete(id))])
    for (const { id, hash } of ended) {
      this.#keys.delete(id)
      this.#keyIds.delete(hash)
    }
    this.#remember(record)
    return record
  }

  #newKey(bytes = this.#context.random.bytes(32)): string {
    return KEY_PREFIX + Buffer.from(bytes).toString('base64url')
  }

  /**
   * Stores a read-only key that a deployment generated, unless it is known, so a revoked one stays revoked.
   * @throws NS_E_CONFIG
   */
  async registerMetricsKey(key: string): Promise<void> {
    if (!/^ns_[\w-]{43,200}$/.test(key))
      throw new NightshiftError('NS_E_CONFIG', 'the metrics key is malformed', {
        remedy: 'generate one with: echo "ns_$(openssl rand -hex 32)"'
      })
    if (!this.#keyIds.has(metricsHashOf(key)))
      await this.createKey(OWNER, 'deployment', Infinity, '', { scope: 'metrics', key })
  }

  /** The id of a valid read-only key. No other method recognizes its plaintext. */
  metricsKeyId(credential: string): string | undefined {
    return this.#valid(this.#keyIds.get(metricsHashOf(credential)))?.id
  }

  /** Revokes a key and all tokens issued for it. Administrators may revoke any user's key. */
  async revokeKey(user: User, id: string): Promise<ApiKey> {
    const key = this.#keys.get(id)
    if (key === undefined || (key.userId !== user.id && user.role !== 'admin'))
      throw new NightshiftError('NS_E_KEY_UNKNOWN', `there is no key ${id}`)
    const revoked: ApiKey = { ...key, revoked: true }
    const { store, urgentStore = store } = this.#context
    // Write only once, or any user could exhaust the disk reserve by repeating the request.
    if (key.revoked !== true) await urgentStore.batch([API_KEYS.put(id, revoked)])
    this.#remember(revoked)
    return revoked
  }

  #remember(key: ApiKey): void {
    this.#keys.set(key.id, key)
    this.#keyIds.set(key.hash, key.id)
  }

  /** Exchanges an API key for an access token. */
  async signIn(apiKey: string): Promise<{ readonly token: string; readonly expiresInSeconds: number }> {
    const key = this.#keyOf(apiKey.trim())
    if (key === undefined) throw unauthorized('this API key is invalid, expired or revoked')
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

  /** At most one pending write per user: sign-ins from many addresses could outpace the disk and block everyone. */
  async #noteLogin(userId: string, lastLogin: number): Promise<void> {
    if (this.#signingIn.has(userId)) return
    this.#signingIn.add(userId)
    // Sign-in must work on a full disk, so that someone can free space.
    await this.changeUser(userId, { lastLogin }).catch(() => undefined)
    this.#signingIn.delete(userId)
  }

  /**
   * Resolves an access token or API key to its user, key id and token id.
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

  async signOut(token: string): Promise<void> {
    const found = await this.#tokenOf(token)
    if (found === undefined) return
    const { store, clock } = this.#context
    const now = clock.now()
    const old: string[] = []
    // Prune only the expired prefix: a user can have several 100,000 entries, and the rest go within an hour.
    for (const [id, end] of this.#revokedTokens) {
      if (end >= now) break
      this.#revokedTokens.delete(id)
      old.push(id)
    }
    // Update memory first, since the disk may be full.
    this.#revokedTokens.set(found.id, found.endsAt)
    await store.batch([REVOKED_TOKENS.put(found.id, found.endsAt), ...old.map(id => REVOKED_TOKENS.delete(id))])
  }

  isSignedOut(tokenId: string | undefined): boolean {
    return tokenId !== undefined && this.#revokedTokens.has(tokenId)
  }

  /**
   * The user of an API key, or of a session that began with it.
   * @throws NS_E_UNAUTHORIZED
   */
  userOfKey(credential: { readonly apiKey: string } | { readonly keyId: string }): { user: User; keyId: string } {
    const key = 'apiKey' in credential ? this.#keyOf(credential.apiKey.trim()) : this.#valid(credential.keyId)
    const user = this.#users.get(key?.userId ?? '')
    if (key === undefined || user === undefined || user.disabled === true)
      throw unauthorized('this API key is invalid, expired or revoked')
    return { user, keyId: key.id }
  }

  /** Whether the user is still enabled, with the same role and a valid key. */
  isStillAuthorized({ id, role }: User, keyId: string | undefined): boolean {
    const user = this.#users.get(id)
    return user?.role === role && user.disabled !== true && (keyId === undefined || this.#valid(keyId) !== undefined)
  }

  /** Returns a check that reauthorizes a request after a wait, whose length the client may control. */
  accessCheck({ user, keyId }: { readonly user: User; readonly keyId: string | undefined }): () => void {
    return () => {
      if (!this.isStillAuthorized(user, keyId)) throw accessRevokedError()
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
    return apiKey === undefined || this.#revokedTokens.has(id) ? undefined : { id, endsAt: exp * 1000, key: apiKey }
  }
}

export const accessRevokedError = (): NightshiftError =>
  new NightshiftError('NS_E_UNAUTHORIZED', 'access expired or was revoked while the request was pending')

const hashOf = (key: string): string => createHash('sha256').update(key).digest('hex')
/** Never equals a plain hash, so code that ignores scopes rejects the key. */
const metricsHashOf = (key: string): string => `${hashOf(key)}/metrics`

function unauthorized(message: string): NightshiftError {
  return new NightshiftError('NS_E_UNAUTHORIZED', message, {
    remedy: 'make a key with "nightshift key create NAME" on the coordinator\'s machine, and send it as Authorization'
  })
}
