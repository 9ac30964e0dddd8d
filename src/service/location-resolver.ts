import { win32 } from 'node:path'
import type { OpenedLocation } from '../coordinator/io/storage-io.ts'
import { isRemote, kindOf } from '../model/address.ts'
import type { DataLocation } from '../model/block.ts'
import { NightshiftError } from '../model/errors.ts'
import type { Submission } from '../model/job.ts'
import { pathProblem } from '../model/paths.ts'
import { type StorageCredentials, remoteLocationName, resolveRemoteLocation } from '../data/sources/locations.ts'
import type { Connections } from '../network/network-guard.ts'
import { openRemoteStore } from '../data/sources/remote-stores.ts'
import { OWNER } from './users.ts'
import type { Secrets } from './secrets.ts'
import type { ServiceKey } from './service-key.ts'
import type { Uploads } from './uploads.ts'

interface ResolverContext {
  readonly secrets: Secrets
  readonly key: ServiceKey
  readonly uploads: Uploads
  readonly connections: Connections
}

/** Opens data locations with the user's secrets, never with this machine's credentials. */
export class LocationResolver {
  readonly #context: ResolverContext

  constructor(context: ResolverContext) {
    this.#context = context
  }

  /** @throws NS_E_CONFIG naming what is missing, or NS_E_SECRET */
  async open(
    { id, user }: { readonly id: string; readonly user: string },
    location: DataLocation
  ): Promise<OpenedLocation> {
    const { uploads, connections } = this.#context
    if (kindOf(location) === 'file') {
      const name = firstText(location.params?.['name'])
      // Clients may send a full path.
      const file = [name, win32.basename(name)].find(path => pathProblem(path) === undefined) ?? 'data.bin'
      return { store: uploads.store(id, file), name: 'the upload' }
    }
    const safe = this.sealed(user, location)
    const place = resolveRemoteLocation(safe, await this.#loginOf(user, safe))
    // The Google and Azure SDKs would buffer an unbounded response from a member's endpoint.
    const allowsEndpoints = connections.allowsEndpoints && user === OWNER
    return { store: await openRemoteStore(place, { ...connections, allowsEndpoints }), name: remoteLocationName(place) }
  }

  /** Prepares a location for storage by encrypting inline credentials, which ByteNite's clients send. */
  sealed(user: string, location: DataLocation): DataLocation {
    if (!isRemote(location)) return location
    const { accessKey, access_key, username, secretKey, secret_key, password, ...params } = location.params ?? {}
    checkValueLengths(location)
    const address = firstText(params['url'])
    const url = URL.canParse(address) ? new URL(address) : undefined
    const name = firstText(accessKey, access_key, username, url?.username)
    const secret = firstText(secretKey, secret_key, password, url?.password)
    if (url !== undefined && url.username + url.password !== '') {
      url.username = ''
      url.password = ''
      params['url'] = url.href
    }
    if (secret !== '') params['sealedKey'] = this.#context.key.seal(secret, `location/${user}`)
    return { ...location, params: { ...params, ...(name === '' ? {} : { accessKey: name }) } }
  }

  /** Seals both locations of a job or order. */
  sealedIn<T extends Pick<Submission, 'dataSource' | 'dataDestination'>>(user: string, job: T): T {
    const { dataSource, dataDestination } = job
    return {
      ...job,
      ...(dataSource === undefined ? {} : { dataSource: this.sealed(user, dataSource) }),
      ...(dataDestination === undefined ? {} : { dataDestination: this.sealed(user, dataDestination) })
    }
  }

  async #loginOf(user: string, location: DataLocation): Promise<StorageCredentials | undefined> {
    const { secrets, key } = this.#context
    const { params = {} } = location
    const secretId = firstText(params['secretId'], params['secret_id'])
    if (secretId !== '')
      return await (kindOf(location) === 'url' ? secrets.webLogin(user, secretId) : secrets.login(user, secretId))
    const sealed = firstText(params['sealedKey'])
    if (sealed === '') return undefined
    try {
      return { accessKey: firstText(params['accessKey']), secretKey: key.open(sealed, `location/${user}`), params: {} }
    } catch (cause) {
      // Any user can send a bad `sealedKey`, so this does not indicate corruption.
      throw new NightshiftError('NS_E_SECRET', 'params.sealedKey was not sealed by this coordinator for this user', {
        remedy: 'send the key itself, or the id of a secret',
        cause
      })
    }
  }
}

/** Limit for each string in a location. Signed URLs run to a few thousand characters. */
const MAX_VALUE_CHARS = 8192

/** Parsing a host or bucket name takes quadratic time. */
function checkValueLengths({ params: { sealedKey: _, ...params } = {} }: DataLocation): void {
  if (Object.values(params).some(value => typeof value === 'string' && value.length > MAX_VALUE_CHARS))
    throw new NightshiftError(
      'NS_E_TOO_LARGE',
      `a data location has a value of more than ${MAX_VALUE_CHARS} characters`,
      { remedy: 'check its address and its names' }
    )
}

const firstText = (...values: readonly unknown[]): string =>
  values.find((value): value is string => typeof value === 'string' && value !== '') ?? ''
