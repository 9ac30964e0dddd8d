import type { Upgrader } from '@libp2p/interface'
import { Limiter } from '../../util/limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import { widenIpv6Prefix } from '../addresses.ts'
import { hostAt } from '../limits/host-rates.ts'

/**
 * Reserves half the handshake slots for subnets with few pending. Otherwise three dozen hosts could lock out even the
 * owner's machines.
 * @returns whether a host may start another handshake
 */
export function shareHandshakes(upgrader: Pick<Upgrader, 'upgradeInbound'>): (host: string) => boolean {
  const handshakes = new Limiter()
  const upgrade = upgrader.upgradeInbound.bind(upgrader)
  upgrader.upgradeInbound = async (connection, options) => {
    const release = handshakes.tryReserve(widenIpv6Prefix(hostAt(connection.remoteAddr)))
    try {
      await upgrade(connection, options)
    } finally {
      release?.()
    }
  }
  return host =>
    handshakes.total < LIMITS.unrestrictedHandshakes ||
    handshakes.used(widenIpv6Prefix(host)) < LIMITS.handshakesPerSubnet
}
