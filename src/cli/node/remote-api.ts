import type { Command } from 'commander'
import { trustedProxies } from '../../api/trusted-proxies.ts'
import { InvalidArgumentError } from 'commander'
import type { ServedCoordinatorOptions } from '../../api/coordinator.ts'
import { NightshiftError } from '../../model/errors.ts'
import { CertificateFiles } from '../../api/certificate-files.ts'

interface ApiAddress {
  readonly host: string
  readonly port: number
}

/** How other machines reach the API. */
export interface RemoteApiCommand {
  readonly apiListen?: ApiAddress
  readonly tlsCert?: string
  readonly tlsKey?: string
  readonly apiProxy?: string
}

export function withRemoteApi(command: Command): Command {
  return command
    .option(
      '--api-listen <host:port>',
      'also serve the API on this address; requires TLS or a TLS-terminating proxy',
      apiAddress
    )
    .option('--tls-cert <file>', 'TLS certificate chain (PEM), for --api-listen and the public page')
    .option('--tls-key <file>', 'TLS private key (PEM)')
    .option('--api-proxy <ip>', 'addresses or ranges of trusted reverse proxies, separated by commas', proxyIp)
}

/** Takes `192.0.2.7:4800`, `[::]:4800` and `nights.example.org:4800`. */
function apiAddress(text: string): ApiAddress {
  const [, host = '', port = ''] = /^(.+):(\d{1,5})$/.exec(text) ?? []
  if (host === '' || Number(port) > 65_535) throw new InvalidArgumentError('It must be an address like 0.0.0.0:4800.')
  return { host: host.replace(/^\[(.*)\]$/, '$1'), port: Number(port) }
}

export function proxyIp(text: string): string {
  try {
    trustedProxies(text)
  } catch {
    throw new InvalidArgumentError('It must be IP addresses or ranges, like 127.0.0.1,198.51.100.0/24.')
  }
  return text
}

/**
 * Validates the remote API options before startup.
 * @throws NS_E_USAGE if keys would be sent unencrypted, NS_E_CONFIG for an unusable certificate
 */
export async function remoteApiOf(
  command: RemoteApiCommand
): Promise<Pick<ServedCoordinatorOptions, 'remoteApi' | 'webAccess'>> {
  const { apiListen, tlsCert, tlsKey, apiProxy: proxy } = command
  if ((tlsCert === undefined) !== (tlsKey === undefined))
    throw new NightshiftError('NS_E_USAGE', '--tls-cert and --tls-key must be used together', {
      remedy: 'name both: --tls-cert FILE --tls-key FILE'
    })
  const tls =
    tlsCert === undefined || tlsKey === undefined
      ? undefined
      : await CertificateFiles.open({ cert: tlsCert, key: tlsKey })
  const webAccess = { tls, proxy }
  if (apiListen === undefined) return { webAccess }
  if (tls === undefined && proxy === undefined && !/^(localhost|127\.[\d.]+|::1)$/.test(apiListen.host))
    throw new NightshiftError('NS_E_USAGE', `keys and data would cross the network to ${apiListen.host} unencrypted`, {
      remedy: 'add --tls-cert FILE --tls-key FILE; or --api-proxy IP behind a TLS-terminating proxy'
    })
  return { remoteApi: { ...apiListen, tls, proxy }, webAccess }
}
