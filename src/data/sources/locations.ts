import { kindOf } from '../../model/address.ts'
import type { DataLocation } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'

/** What a user stored to get into a place. */
export interface Login {
  readonly accessKey: string
  readonly secretKey: string
  /** `endpoint` and `region` of a service that speaks S3, where the location does not say them; `sessionToken` */
  readonly params: Readonly<Record<string, string>>
}

/** A location that an adapter can open. */
export type Place =
  | {
      readonly kind: 's3'
      readonly bucket: string
      /** a key, a folder that ends with `/`, or a pattern such as `logs/2026-*.gz` */
      readonly path: string
      readonly region: string
      readonly endpoint?: string
      readonly login?: Login
    }
  | { readonly kind: 'gcs'; readonly bucket: string; readonly path: string; readonly login?: Login }
  | { readonly kind: 'azure'; readonly container: string; readonly path: string; readonly login?: Login }
  | { readonly kind: 'http'; readonly url: string; readonly login?: Login }

/** Services that speak S3 behind an address of their own. */
const S3_SERVICES: Readonly<Record<string, { readonly endpoint?: string; readonly region: string }>> = {
  aws: { region: 'us-east-1' },
  s3: { region: 'us-east-1' },
  gcp: { endpoint: 'https://storage.googleapis.com', region: 'auto' },
  storj: { endpoint: 'https://gateway.storjshare.io', region: 'global' }
}

/**
 * Finds out what a remote location means.
 * @param login what is needed to get in there
 * @throws NS_E_CONFIG naming what is missing
 */
export function placeOf(location: DataLocation, login: Login | undefined): Place {
  const kind = kindOf(location)
  const params = location.params ?? {}
  const text = (name: string): string => (typeof params[name] === 'string' ? params[name].trim() : '')
  const required = (name: string): string => {
    if (text(name) !== '') return text(name)
    throw new NightshiftError(
      'NS_E_CONFIG',
      `${location.dataSourceDescriptor} needs the parameter "${name}", which is missing or empty`,
      { remedy: `set params.${name}` }
    )
  }
  const path = text('name').replace(/^\/+/, '')
  // no address can have half of a character, and Google's library would give neither an answer nor an error for good
  if (!path.isWellFormed())
    throw new NightshiftError('NS_E_CONFIG', 'params.name is no valid text', { remedy: 'send whole characters' })
  const known = login === undefined ? {} : { login }
  if (kind === 'url') {
    const url = required('url')
    if (/^https?:\/\//i.test(url) && URL.canParse(url)) return { kind: 'http', url, ...known }
    throw new NightshiftError('NS_E_CONFIG', 'params.url is no address of a file', { remedy: 'use https://HOST/FILE' })
  }
  if (kind === 'gcs') return { kind, bucket: required('bucketName'), path, ...known }
  if (kind === 'azure') return { kind, container: required('bucketName'), path, ...known }
  const service = S3_SERVICES[kind]
  if (service === undefined) {
    throw new NightshiftError('NS_E_CONFIG', `"${location.dataSourceDescriptor}" is no kind of place for data`, {
      remedy: 'use s3, gcs, azure, gcp, storj, url, file, bucket or bypass'
    })
  }
  const endpoint = text('endpoint') || login?.params['endpoint'] || service.endpoint
  if (endpoint !== undefined && !URL.canParse(endpoint))
    throw new NightshiftError('NS_E_CONFIG', `the endpoint "${endpoint}" is no address`, { remedy: 'use https://HOST' })
  const region = text('cloudRegion') || login?.params['region'] || service.region
  // it becomes a part of the address
  if (!/^[a-z\d][a-z\d-]{0,62}$/i.test(region))
    throw new NightshiftError('NS_E_CONFIG', `"${region}" is no region`, { remedy: 'name one such as eu-west-1' })
  return {
    kind: 's3',
    bucket: required('bucketName'),
    path,
    region,
    ...(endpoint === undefined ? {} : { endpoint }),
    ...known
  }
}

/** A place as people name it. It never has a password in it. */
export function nameOfPlace(place: Place): string {
  if (place.kind === 's3') return `s3://${place.bucket}/${place.path}`
  if (place.kind === 'gcs') return `gs://${place.bucket}/${place.path}`
  if (place.kind === 'azure') return `az://${place.container}/${place.path}`
  const url = new URL(place.url)
  return `${url.origin}${url.pathname}`
}
