import { kindOf } from '../../model/address.ts'
import type { DataLocation } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'

export interface StorageCredentials {
  readonly accessKey: string
  readonly secretKey: string
  /** `sessionToken`, and the default `endpoint` and `region` of an S3-compatible service */
  readonly params: Readonly<Record<string, string>>
}

/** A location that an adapter can open. */
export type ResolvedLocation =
  | {
      readonly kind: 's3'
      readonly bucket: string
      /** a key, a directory that ends with `/`, or a pattern such as `logs/2026-*.gz` */
      readonly path: string
      readonly region: string
      readonly endpoint?: string
      readonly login?: StorageCredentials
    }
  | { readonly kind: 'gcs'; readonly bucket: string; readonly path: string; readonly login?: StorageCredentials }
  | { readonly kind: 'azure'; readonly container: string; readonly path: string; readonly login?: StorageCredentials }
  | { readonly kind: 'http'; readonly url: string; readonly login?: StorageCredentials }

/** Defaults of S3-compatible services. */
const S3_SERVICES: Readonly<Record<string, { readonly endpoint?: string; readonly region: string }>> = {
  aws: { region: 'us-east-1' },
  s3: { region: 'us-east-1' },
  gcp: { endpoint: 'https://storage.googleapis.com', region: 'auto' },
  storj: { endpoint: 'https://gateway.storjshare.io', region: 'global' }
}

/**
 * Validates and resolves a remote location.
 * @throws NS_E_CONFIG naming the missing parameter
 */
export function resolveRemoteLocation(location: DataLocation, login: StorageCredentials | undefined): ResolvedLocation {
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
  // a lone surrogate cannot be URL-encoded, and hangs Google's SDK
  if (!path.isWellFormed())
    throw new NightshiftError('NS_E_CONFIG', 'params.name is not valid Unicode', { remedy: 'remove lone surrogates' })
  const known = login === undefined ? {} : { login }
  if (kind === 'url') {
    const url = required('url')
    if (/^https?:\/\//i.test(url) && URL.canParse(url)) return { kind: 'http', url, ...known }
    throw new NightshiftError('NS_E_CONFIG', 'params.url is not an HTTP(S) URL', { remedy: 'use https://HOST/FILE' })
  }
  if (kind === 'gcs') return { kind, bucket: required('bucketName'), path, ...known }
  if (kind === 'azure') return { kind, container: required('bucketName'), path, ...known }
  const service = S3_SERVICES[kind]
  if (service === undefined) {
    throw new NightshiftError('NS_E_CONFIG', `"${location.dataSourceDescriptor}" is not a known storage type`, {
      remedy: 'use s3, gcs, azure, gcp, storj, url, file, bucket or bypass'
    })
  }
  const endpoint = text('endpoint') || login?.params['endpoint'] || service.endpoint
  if (endpoint !== undefined && !URL.canParse(endpoint))
    throw new NightshiftError('NS_E_CONFIG', `the endpoint "${endpoint}" is not a URL`, { remedy: 'use https://HOST' })
  const region = text('cloudRegion') || login?.params['region'] || service.region
  // it is interpolated into the host name
  if (!/^[a-z\d][a-z\d-]{0,62}$/i.test(region))
    throw new NightshiftError('NS_E_CONFIG', `"${region}" is not a region`, { remedy: 'name one such as eu-west-1' })
  const bucket = required('bucketName')
  return { kind: 's3', bucket, path, region, ...(endpoint === undefined ? {} : { endpoint }), ...known }
}

/** The display URL of a location, without credentials. */
export function remoteLocationName(place: ResolvedLocation): string {
  if (place.kind === 's3') return `s3://${place.bucket}/${place.path}`
  if (place.kind === 'gcs') return `gs://${place.bucket}/${place.path}`
  if (place.kind === 'azure') return `az://${place.container}/${place.path}`
  const url = new URL(place.url)
  return `${url.origin}${url.pathname}`
}
