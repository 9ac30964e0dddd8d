import type { Upgrader } from '@libp2p/interface'
import { Limiter } from '../../limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import { siteOf } from '../addresses.ts'
import { hostAt } from '../limits/host-rates.ts'

/**
 * Keeps half of the places for handshakes for sites that have few. Else three dozen hosts could take them all, and keep
 * even the machines of the owner out.
 * @returns whether a host may begin one more
 */
export function shareHandshakes(upgrader: Pick<Upgrader, 'upgradeInbound'>): (host: string) => boolean {
  const handshakes = new Limiter()
  const upgrade = upgrader.upgradeInbound.bind(upgrader)
  upgrader.upgradeInbound = async (connection, options) => {
    const release = handshakes.tryReserve(siteOf(hostAt(connection.remoteAddr)))
    try {
      await upgrade(connection, options)
    } finally {
      release?.()
    }
  }
  return host =>
    handshakes.total < LIMITS.unrestrictedHandshakes || handshakes.used(siteOf(host)) < LIMITS.handshakesPerSubnet
}
