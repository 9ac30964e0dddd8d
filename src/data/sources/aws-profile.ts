import { fromIni } from '@aws-sdk/credential-provider-ini'
import { parseKnownFiles } from '@smithy/core/config'
import { errorMessage, NightshiftError } from '../../model/errors.ts'

/** Credentials of the user who runs the command. A coordinator never reads those of its own machine. */
export interface ImportedCredentials {
  readonly accessKeyId: string
  readonly secretAccessKey: string
  readonly sessionToken?: string
  readonly expiration?: Date
  readonly params: { readonly region?: string; readonly endpoint?: string }
}

/** Resolves a profile as the AWS CLI does: static keys, single sign-on, a role or a credential process. */
export async function credentialsOfProfile(profile: string): Promise<ImportedCredentials> {
  process.env['AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED'] = 'true'
  const profiles = await parseKnownFiles({})
  const settings = profiles[profile]
  if (settings === undefined)
    throw new NightshiftError('NS_E_SECRET', `there is no AWS profile ${profile}`, {
      remedy: `make it with "aws configure"; there are: ${Object.keys(profiles).join(', ') || 'none'}`
    })
  const services = profiles[`services.${settings['services'] ?? ''}`]
  const endpoint = services?.['s3.endpoint_url'] ?? settings['s3.endpoint_url'] ?? settings['endpoint_url']
  try {
    return { ...(await fromIni({ profile })()), params: { region: settings['region'], endpoint } }
  } catch (cause) {
    throw new NightshiftError('NS_E_SECRET', `the AWS profile ${profile} gives no keys: ${errorMessage(cause)}`, {
      remedy: 'sign in with "aws sso login", or export keys with "aws configure export-credentials" and use --from-env',
      cause
    })
  }
}

export function credentialsOfEnvironment(): ImportedCredentials {
  const variable = (name: string): string | undefined => process.env[`AWS_${name}`] || undefined
  const [accessKeyId, secretAccessKey] = [variable('ACCESS_KEY_ID'), variable('SECRET_ACCESS_KEY')]
  if (accessKeyId === undefined || secretAccessKey === undefined)
    throw new NightshiftError('NS_E_SECRET', 'AWS_ACCESS_KEY_ID or AWS_SECRET_ACCESS_KEY is not set', {
      remedy: 'export both, or use --profile NAME'
    })
  const expires = Date.parse(variable('CREDENTIAL_EXPIRATION') ?? '')
  return {
    accessKeyId,
    secretAccessKey,
    sessionToken: variable('SESSION_TOKEN'),
    expiration: Number.isNaN(expires) ? undefined : new Date(expires),
    params: {
      region: variable('REGION') ?? variable('DEFAULT_REGION'),
      endpoint: variable('ENDPOINT_URL_S3') ?? variable('ENDPOINT_URL')
    }
  }
}
