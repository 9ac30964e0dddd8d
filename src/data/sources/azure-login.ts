import { NightshiftError } from '../../model/errors.ts'
import type { StorageCredentials } from './locations.ts'

export interface AzureLogin {
  readonly account: string
  /** set only for a non-default endpoint */
  readonly endpoint: string | undefined
  /** a shared access signature, as a query string */
  readonly sas: string | undefined
  readonly key: string
}

/** Reads the forms that the Azure portal offers: an account key, a SAS token, a SAS URL or a connection string. */
export function azureLogin({ accessKey, secretKey, params }: StorageCredentials): AzureLogin {
  const secret = secretKey.trim()
  const field = (name: string): string | undefined => new RegExp(`(?:^|;)${name}=([^;]+)`, 'i').exec(secret)?.[1]
  const address = field('BlobEndpoint') ?? /^https?:\/\/[^/?]+/.exec(secret)?.[0]
  const usual = /^https:\/\/(\w+)\.(?:blob|dfs)\.core\.windows\.net\/?$/.exec(address ?? '')?.[1]
  const account = field('AccountName') ?? usual ?? accessKey
  // it is interpolated into the host name
  if (!/^[a-z0-9]{3,24}$/.test(account))
    throw new NightshiftError('NS_E_CONFIG', 'the access key of an azure secret is not a storage account name', {
      remedy: 'store the secret again with the name of the account as its access key'
    })
  const suffix = field('EndpointSuffix')?.replace(/^core\.windows\.net$/, '')
  const other = address ?? (suffix ? `https://${account}.blob.${suffix}` : undefined)
  const query = field('SharedAccessSignature') ?? secret
  const token = query.slice(query.indexOf('?') + 1)
  return {
    account,
    endpoint: params['endpoint'] ?? (usual === undefined ? other : undefined),
    sas: new URLSearchParams(token).has('sig') ? token : undefined,
    key: field('AccountKey') ?? secret
  }
}
