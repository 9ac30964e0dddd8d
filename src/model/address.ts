import type { DataLocation } from './block.ts'
import { NightshiftError } from './errors.ts'

const TYPE = 'type.googleapis.com/bytenite.data_source.'

/**
 * Parses an address such as `s3://bucket/logs/*.gz`, `gs://…`, `az://…` or `https://…`. Undefined for a local path.
 * @param secretId stored credentials to use
 */
export function locationOf(address: string, secretId?: string): DataLocation | undefined {
  const match = /^([a-z][a-z0-9]+):\/\/([^/]*)(\/.*)?$/.exec(address)
  if (match === null) return undefined
  const [, scheme = '', host = '', path = ''] = match
  const secret = secretId === undefined ? {} : { secretId }
  const bucket = { name: path, bucketName: host, ...secret }
  switch (scheme) {
    case 's3':
      return { dataSourceDescriptor: 'aws', params: { '@type': `${TYPE}S3DataSource`, ...bucket } }
    case 'gs':
      return { dataSourceDescriptor: 'gcs', params: bucket }
    case 'az':
      return { dataSourceDescriptor: 'azure', params: bucket }
    case 'http':
    case 'https':
      return { dataSourceDescriptor: 'url', params: { '@type': `${TYPE}HttpDataSource`, url: address, ...secret } }
    default:
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${scheme}:// is not a supported URL scheme`, {
        remedy: 'use a path, or s3://, gs://, az:// or https://'
      })
  }
}

/** Inverse of `locationOf`. Undefined for an uploaded file. */
export function addressOf({ dataSourceDescriptor: kind, params = {} }: DataLocation): string | undefined {
  const text = (name: string): string => (typeof params[name] === 'string' ? params[name] : '')
  if (kind === 'url' || kind === 'http') return text('url')
  const scheme = { aws: 's3', s3: 's3', gcs: 'gs', azure: 'az' }[kind]
  return scheme === undefined ? undefined : `${scheme}://${text('bucketName')}/${text('name').replace(/^\/+/, '')}`
}

const DESCRIPTOR_ALIASES: Readonly<Record<string, string>> = { s3: 'aws', local: 'file', http: 'url' }

/** The canonical descriptor of a location. */
export const kindOf = ({ dataSourceDescriptor: descriptor }: DataLocation): string =>
  DESCRIPTOR_ALIASES[descriptor] ?? descriptor

/**
 * True for locations outside the coordinator. Includes unknown kinds, so that they are rejected rather than ignored.
 */
export const isRemote = (location: DataLocation): boolean => !['file', 'bucket', 'bypass'].includes(kindOf(location))
