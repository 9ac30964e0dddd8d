import { BlockList, isIP, isIPv6 } from 'node:net'
import { NightshiftError } from '../model/errors.ts'

export type ProxyTest = (ip: string) => boolean

const familyOf = (ip: string): 'ipv4' | 'ipv6' => (isIPv6(ip) ? 'ipv6' : 'ipv4')

/**
 * @param list addresses and CIDR ranges, separated by commas
 * @throws NS_E_CONFIG
 */
export function trustedProxies(list: string | undefined): ProxyTest {
  const proxies = new BlockList()
  for (const entry of list?.split(',') ?? []) {
    const [, ip = '', bits] = /^([^/]+)(?:\/([1-9]\d*))?$/.exec(entry.trim()) ?? []
    const maxBits = isIPv6(ip) ? 128 : 32
    if (isIP(ip) === 0 || Number(bits) > maxBits)
      throw new NightshiftError('NS_E_CONFIG', `the proxy "${entry}" is no IP address or range`, {
        remedy: 'write them like 127.0.0.1,198.51.100.0/24'
      })
    proxies.addSubnet(ip, Number(bits ?? maxBits), familyOf(ip))
  }
  return ip => isIP(ip) !== 0 && proxies.check(ip, familyOf(ip))
}
