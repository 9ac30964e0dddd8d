import { X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import { NightshiftError } from '../model/errors.ts'
import { isRelayed, parseAddresses } from '../network/addresses.ts'

/**
 * The origins at which browsers reach the coordinator's own port. A relay carries no HTTP.
 * @param certificate PEM; browsers accept only the names and addresses in it
 */
export function originsAt(addresses: readonly string[], certificate: string | undefined): readonly string[] {
  const covered = certificate === undefined ? undefined : new X509Certificate(certificate)
  return parseAddresses(addresses).flatMap(address => {
    const [{ value: host = '' } = {}, port] = address.getComponents()
    if (isRelayed(address) || port?.name !== 'tcp') return []
    if (covered !== undefined && (isIP(host) === 0 ? covered.checkHost(host) : covered.checkIP(host)) === undefined)
      return []
    const url = `${covered === undefined ? 'http' : 'https'}://${isIP(host) === 6 ? `[${host}]` : host}:${port.value}`
    return URL.canParse(url) ? [new URL(url).origin] : []
  })
}

/** @throws NS_E_USAGE unless the URL is the root of a website */
export function originOf(url: string): string {
  const parsed = URL.canParse(url) ? new URL(url) : undefined
  if (parsed !== undefined && /^https?:$/.test(parsed.protocol) && parsed.href === `${parsed.origin}/`)
    return parsed.origin
  throw new NightshiftError('NS_E_USAGE', `${JSON.stringify(url)} is not the root of a website`, {
    remedy:
      "write it like https://lend.example.org, without a path: other pages of a shared origin can read a tab's key"
  })
}
