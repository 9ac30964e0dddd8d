import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Clock, Store } from '../model/services.ts'
import type { Variables } from '../model/task.ts'
import type { Login } from '../sources/locations.ts'
import { memoryOf } from '../util/json-memory.ts'
import type { ServiceKey } from './service-key.ts'
import { SECRETS } from './tables.ts'

/** Kinds of secrets; `s3` is the older name of `aws`. */
export const SECRET_TYPES = ['aws', 's3', 'gcp', 'gcs', 'storj', 'azure', 'http', 'other'] as const

/** What may be told of a secret. */
export interface Secret {
  /** chosen by its user */
  readonly id: string
  readonly name: string
  readonly secretType: string
  readonly accessKey: string
  readonly params: Readonly<Record<string, string>>
  readonly expiresAt?: number
  readonly createdAt: number
}

export interface StoredSecret extends Secret {
  /** the secret key, encrypted */
  readonly sealed: string
}

const MAX_SECRETS = 100
/** Of one secret without its secret key: each request for one reads all of its user. */
const MAX_BYTES = 32 * 1024

/** Keys of users for places where their data is. They are encrypted on disk, and never shown again. */
export class Secrets {
  readonly #store: Store
  readonly #key: ServiceKey
  readonly #clock: Clock

  constructor(store: Store, key: ServiceKey, clock: Clock) {
    this.#store = store
    this.#key = key
    this.#clock = clock
  }

  /** Stores a secret, in place of an earlier one with the same type and id. */
  async set(userId: string, secret: Omit<Secret, 'createdAt'>, secretKey: string): Promise<void> {
    if (memoryOf(secret) > MAX_BYTES)
      throw new NightshiftError('NS_E_TOO_LARGE', `a secret may have ${MAX_BYTES / 1024} KiB beside its secret key`, {
        remedy: 'send fewer params, or shorter ones'
      })
    const all = await this.list(userId)
    const isNew = !all.some(({ id, secretType }) => id === secret.id && secretType === secret.secretType)
    if (isNew && all.length >= MAX_SECRETS)
      throw new NightshiftError('NS_E_TOO_LARGE', `there are ${MAX_SECRETS} secrets, and more are not allowed`, {
        remedy: 'delete some'
      })
    const place = [userId, secret.secretType, secret.id]
    const sealed = this.#key.seal(secretKey, place.join('/'))
    await this.#store.batch([SECRETS.put(place, { ...secret, createdAt: this.#clock.now(), sealed })])
  }

  async list(userId: string, type?: string): Promise<readonly Secret[]> {
    const found: Secret[] = []
    for await (const { sealed: _, ...secret } of SECRETS.values(this.#store, userId))
      if (type === undefined || type === '' || secret.secretType === type) found.push(secret)
    return found
  }

  async delete(userId: string, type: string, id: string): Promise<void> {
    await this.#find(userId, id, type)
    await this.#store.batch([SECRETS.delete([userId, type, id])])
  }

  /**
   * Opens a secret for a job of its user.
   * @throws NS_E_SECRET when it is not there, or has ended
   */
  async login(userId: string, id: string, type?: string): Promise<Login> {
    const { sealed, secretType, accessKey, params, expiresAt } = await this.#find(userId, id, type)
    if ((expiresAt ?? Infinity) <= this.#clock.now())
      throw new NightshiftError('NS_E_SECRET', `the secret ${id} has ended`, { remedy: 'store it again' })
    return { accessKey, secretKey: this.#key.open(sealed, [userId, secretType, id].join('/')), params }
  }

  /**
   * The same for a web server, which is shown the key itself and may be a stranger's. None where the secret is for
   * something else, as that of a job is for both of its places.
   */
  async webLogin(userId: string, id: string): Promise<Login | undefined> {
    if ((await this.list(userId, 'http')).some(secret => secret.id === id)) return await this.login(userId, id, 'http')
    await this.#find(userId, id)
    return undefined
  }

  /**
   * The secrets that a block names, as variables of its environment: `<id>_ACCESS_KEY` and `<id>_SECRET_KEY`, or just
   * `<id>` for the type `other`. A shell cannot read every id, so each name is there in capitals, too.
   * @throws NS_E_SECRET when one is not there, or has ended; NS_E_TOO_LARGE
   */
  async variables(userId: string, ids: readonly string[]): Promise<Variables> {
    const variables: Record<string, string> = {}
    let bytes = 0
    for (const id of new Set(ids)) {
      const { secretType } = await this.#find(userId, id)
      const { accessKey, secretKey } = await this.login(userId, id)
      bytes += Buffer.byteLength(accessKey + secretKey)
      for (const name of new Set([id, id.toUpperCase().replace(/[^A-Z0-9]/g, '_')]))
        if (secretType === 'other') variables[name] = secretKey
        else Object.assign(variables, { [`${name}_ACCESS_KEY`]: accessKey, [`${name}_SECRET_KEY`]: secretKey })
    }
    if (bytes <= LIMITS.secretBytes) return variables
    throw new NightshiftError('NS_E_TOO_LARGE', `the secrets ${ids.join(', ')} have ${bytes} bytes together`, {
      remedy: `an app may have ${LIMITS.secretBytes} bytes of them`
    })
  }

  async #find(userId: string, id: string, type?: string): Promise<StoredSecret> {
    const found: StoredSecret[] = []
    for await (const secret of SECRETS.values(this.#store, userId))
      if (secret.id === id && (type === undefined || secret.secretType === type)) found.push(secret)
    // one id may name the keys of both places of a job, and a web server's are asked for by their type
    const secret = found.find(({ secretType }) => secretType !== 'http') ?? found[0]
    if (secret !== undefined) return secret
    throw new NightshiftError('NS_E_SECRET', `there is no secret ${id}`)
  }
}
