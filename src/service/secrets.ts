import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Clock, Store } from '../model/services.ts'
import type { Variables } from '../model/task.ts'
import type { StorageCredentials } from '../data/sources/locations.ts'
import { memoryOf } from '../util/json-memory.ts'
import type { ServiceKey } from './service-key.ts'
import { SECRETS } from './tables.ts'
import type { Secret, StoredSecret } from './records.ts'

/** Kinds of secrets; `s3` is the older name of `aws`. */
export const SECRET_TYPES = ['aws', 's3', 'gcp', 'gcs', 'storj', 'azure', 'http', 'other'] as const

/** Users' storage credentials. They are encrypted at rest and never returned by the API. */
export class Secrets {
  readonly #store: Store
  readonly #key: ServiceKey
  readonly #clock: Clock

  constructor(store: Store, key: ServiceKey, clock: Clock) {
    this.#store = store
    this.#key = key
    this.#clock = clock
  }

  /** Stores a secret, in place of an earlier one with the same type and id. `params.sessionToken` is secret too. */
  async set(userId: string, secret: Omit<Secret, 'createdAt'>, secretKey: string): Promise<void> {
    if (memoryOf(secret) > LIMITS.storedSecretBytes)
      throw new NightshiftError(
        'NS_E_TOO_LARGE',
        `a secret may have ${LIMITS.storedSecretBytes / 1024} KiB beside its secret key`,
        { remedy: 'send fewer params, or shorter ones' }
      )
    const all = await this.list(userId)
    const isNew = !all.some(({ id, secretType }) => id === secret.id && secretType === secret.secretType)
    if (isNew && all.length >= LIMITS.secrets)
      throw new NightshiftError('NS_E_TOO_LARGE', `there are ${LIMITS.secrets} secrets, and more are not allowed`, {
        remedy: 'delete some'
      })
    const recordKey = [userId, secret.secretType, secret.id]
    const sealed = this.#key.seal(secretKey, recordKey.join('/'))
    const { sessionToken, ...params } = secret.params
    const token = sessionToken ? { sealedToken: this.#key.seal(sessionToken, `token:${recordKey.join('/')}`) } : {}
    await this.#store.batch([
      SECRETS.put(recordKey, { ...secret, params, createdAt: this.#clock.now(), sealed, ...token })
    ])
  }

  async list(userId: string, type?: string): Promise<readonly Secret[]> {
    const found: Secret[] = []
    for await (const { sealed: _, sealedToken: __, ...secret } of SECRETS.values(this.#store, userId))
      if (type === undefined || type === '' || secret.secretType === type) found.push(secret)
    return found
  }

  async delete(userId: string, type: string, id: string): Promise<void> {
    if (!(await this.#named(userId, id)).some(({ secretType }) => secretType === type)) throw noSecret(id)
    await this.#store.batch([SECRETS.delete([userId, type, id])])
  }

  /**
   * Decrypts a secret for its user's job.
   * @throws NS_E_SECRET if it is missing or expired
   */
  async login(userId: string, id: string): Promise<StorageCredentials> {
    return this.#open(userId, preferredSecret(await this.#named(userId, id), id))
  }

  /**
   * Like `login`, for an HTTP server, which receives the raw key and may be untrusted. Returns undefined for other
   * secret types, because a job uses one secret id for both source and destination.
   */
  async webLogin(userId: string, id: string): Promise<StorageCredentials | undefined> {
    const named = await this.#named(userId, id)
    const secret = named.find(isForWeb) ?? preferredSecret(named, id)
    return isForWeb(secret) ? this.#open(userId, secret) : undefined
  }

  /**
   * A block's secrets as environment variables: `<id>_ACCESS_KEY` and `<id>_SECRET_KEY`, or `<id>` for type `other`.
   * Each also gets an uppercase alias, since not every id is a valid shell name.
   * @throws NS_E_SECRET if one is missing or expired; NS_E_TOO_LARGE
   */
  async variables(userId: string, ids: readonly string[]): Promise<Variables> {
    const variables: Record<string, string> = {}
    const named = ids.length === 0 ? [] : await this.#named(userId, ...ids)
    let bytes = 0
    for (const id of new Set(ids)) {
      const secret = preferredSecret(named, id)
      const { accessKey, secretKey, params } = this.#open(userId, secret)
      const token = params['sessionToken'] ?? ''
      bytes += Buffer.byteLength(accessKey + secretKey + token)
      for (const name of new Set([id, id.toUpperCase().replace(/[^A-Z0-9]/g, '_')]))
        if (secret.secretType === 'other') variables[name] = secretKey
        else
          Object.assign(variables, {
            [`${name}_ACCESS_KEY`]: accessKey,
            [`${name}_SECRET_KEY`]: secretKey,
            ...(token === '' ? {} : { [`${name}_SESSION_TOKEN`]: token })
          })
    }
    if (bytes <= LIMITS.secretBytes) return variables
    throw new NightshiftError('NS_E_TOO_LARGE', `the secrets ${ids.join(', ')} have ${bytes} bytes together`, {
      remedy: `an app may have ${LIMITS.secretBytes} bytes of them`
    })
  }

  /** Secrets of any type with one of these ids. */
  async #named(userId: string, ...ids: readonly string[]): Promise<readonly StoredSecret[]> {
    const found: StoredSecret[] = []
    for await (const secret of SECRETS.values(this.#store, userId)) if (ids.includes(secret.id)) found.push(secret)
    return found
  }

  #open(
    userId: string,
    { id, sealed, sealedToken, secretType, accessKey, params, expiresAt }: StoredSecret
  ): StorageCredentials {
    if ((expiresAt ?? Infinity) <= this.#clock.now())
      throw new NightshiftError('NS_E_SECRET', `the secret ${id} has expired`, { remedy: 'store it again' })
    const recordKey = [userId, secretType, id].join('/')
    const token =
      sealedToken === undefined ? undefined : { sessionToken: this.#key.open(sealedToken, `token:${recordKey}`) }
    return { accessKey, secretKey: this.#key.open(sealed, recordKey), params: { ...params, ...token } }
  }
}

const isForWeb = ({ secretType }: Secret): boolean => secretType === 'http'
const noSecret = (id: string): NightshiftError => new NightshiftError('NS_E_SECRET', `there is no secret ${id}`)

/** Prefers the non-HTTP secret: source and destination may share an id, and HTTP secrets are looked up by type. */
function preferredSecret(secrets: readonly StoredSecret[], id: string): StoredSecret {
  const named = secrets.filter(secret => secret.id === id)
  const secret = named.find(secret => !isForWeb(secret)) ?? named[0]
  if (secret === undefined) throw noSecret(id)
  return secret
}
