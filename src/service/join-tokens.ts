import type { EphemeralAccess } from '../coordinator/access/ephemeral.ts'
import { createSemaphore } from '../util/limits/semaphore.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Clock, Random, Store } from '../model/services.ts'
import type { JoinHandler, JoinRequest } from '../network/join-protocol.ts'
import { JOIN_TOKEN_SECRET_BYTES, joinTokenId, writeJoinToken } from '../network/join-token.ts'
import type { JoinCodes } from './join-codes.ts'
import type { JoinTokenRecord } from './records.ts'
import type { ServiceKey } from './service-key.ts'
import { JOIN_TOKENS } from './tables.ts'

interface JoinTokenContext {
  readonly store: Store
  readonly key: ServiceKey
  readonly clock: Clock
  readonly random: Random
  readonly codes: JoinCodes
  readonly workers: EphemeralAccess
}

export type JoinTokenView = Omit<JoinTokenRecord, 'sealed'> & { readonly workers: number }

/** Long-lived, revocable credentials for ephemeral workers. Joins of permanent machines are passed to `JoinCodes`. */
export class JoinTokens implements JoinHandler {
  readonly #context: JoinTokenContext
  readonly #tokens = new Map<string, JoinTokenRecord>()
  readonly #mutex = createSemaphore(1)

  private constructor(context: JoinTokenContext) {
    this.#context = context
  }

  get name(): string {
    return this.#context.codes.name
  }

  static async open(context: JoinTokenContext): Promise<JoinTokens> {
    const tokens = new JoinTokens(context)
    for await (const token of JOIN_TOKENS.values(context.store)) tokens.#tokens.set(token.id, token)
    // completes a revocation that a crash interrupted
    for (const { id, revoked } of tokens.#tokens.values())
      if (revoked === true && tokens.workersOf(id).length > 0) await context.workers.revoke(id)
    return tokens
  }

  /** @param lifeMs how long new workers may join; default: until revoked */
  async create(name: string, lifeMs?: number): Promise<{ id: string; name: string; token: string }> {
    const secret = this.#context.random.bytes(JOIN_TOKEN_SECRET_BYTES)
    await this.register(name, secret, lifeMs)
    return { id: joinTokenId(secret), name, token: this.#textOf(secret) }
  }

  /** Stores a token unless it is known, so a revoked one stays revoked. */
  async register(name: string, secret: Uint8Array, lifeMs?: number): Promise<void> {
    const { key, clock } = this.#context
    const id = joinTokenId(secret)
    await this.#mutex(async () => {
      if (this.#tokens.has(id)) return
      if (this.#tokens.size >= LIMITS.joinTokens) await this.#deleteOneRevoked()
      const createdAt = clock.now()
      const sealed = key.seal(Buffer.from(secret).toString('hex'), `join-token/${id}`)
      await this.#save({
        id,
        name,
        createdAt,
        sealed,
        ...(lifeMs === undefined ? {} : { expiresAt: createdAt + lifeMs })
      })
    })
  }

  /** The token's text, with the current addresses; undefined if it is unknown or revoked. */
  tokenOf(id: string): string | undefined {
    const secret = this.#tokens.get(id)?.revoked === true ? undefined : this.secretFor(0, id)
    return secret && this.#textOf(secret)
  }

  list(): readonly JoinTokenView[] {
    return [...this.#tokens.values()]
      .map(({ sealed: _, ...token }) => ({ ...token, workers: this.workersOf(token.id).length }))
      .sort((a, b) => a.createdAt - b.createdAt)
  }

  workersOf(id: string): readonly { readonly peer: string; readonly name: string }[] {
    return this.#context.workers.ofToken(id)
  }

  /** Also removes the workers that joined with it. Does nothing for an unknown id. */
  async revoke(id: string): Promise<void> {
    await this.#mutex(async () => {
      const token = this.#tokens.get(id)
      if (token !== undefined && token.revoked !== true) await this.#save({ ...token, revoked: true })
      await this.#context.workers.revoke(id)
    })
  }

  secretFor(endsAt: number, tokenId?: string): Uint8Array | undefined {
    if (tokenId === undefined) return this.#context.codes.secretFor(endsAt)
    const token = this.#tokens.get(tokenId)
    return token && Buffer.from(this.#context.key.open(token.sealed, `join-token/${tokenId}`), 'hex')
  }

  async accept(peer: string, request: JoinRequest): Promise<void> {
    const { codes, workers, clock } = this.#context
    const { tokenId, ephemeral, name, endsAt } = request
    // a token never makes a permanent machine, which would survive its revocation
    if (tokenId === undefined && ephemeral !== true) return await codes.accept(peer, request)
    const token = this.#tokens.get(tokenId ?? '')
    if (token?.revoked === true) throw refusal('this join token was revoked')
    // workers join again after each reconnect, which an expiry must not prevent
    if (workers.has(peer)) return
    if (token === undefined) codes.requireUnexpired(endsAt)
    else if ((token.expiresAt ?? Infinity) < clock.now()) throw refusal('this join token has expired')
    await workers.add(peer, name, tokenId)
  }

  #textOf(secret: Uint8Array): string {
    return writeJoinToken({ ...this.#context.codes.network(), secret })
  }

  async #save(token: JoinTokenRecord): Promise<void> {
    await this.#context.store.batch([JOIN_TOKENS.put(token.id, token)])
    this.#tokens.set(token.id, token)
  }

  /** The newest: an old one may still be in a deployment's token file, and would become valid again. */
  async #deleteOneRevoked(): Promise<void> {
    const token = this.list().findLast(({ revoked }) => revoked)
    if (token === undefined)
      throw new NightshiftError('NS_E_TOO_LARGE', `the limit of ${LIMITS.joinTokens} join tokens is reached`, {
        remedy: 'revoke one with "nightshift join-token revoke ID"'
      })
    await this.#context.store.batch([JOIN_TOKENS.delete(token.id)])
    this.#tokens.delete(token.id)
  }
}

function refusal(message: string): NightshiftError {
  return new NightshiftError('NS_E_JOIN', message, {
    remedy: 'create another on the coordinator with "nightshift join-token create NAME"'
  })
}
