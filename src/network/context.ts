import type { Libp2p } from '@libp2p/interface'
import type { Clock, Random } from '../model/services.ts'
import type { Logger } from '../util/logger.ts'
import type { Protector } from './libp2p/protector.ts'
import type { DialPolicy } from './limits/dial-policy.ts'

interface SharedServices {
  readonly node: Libp2p
  readonly clock: Clock
  readonly random: Pick<Random, 'fraction'>
  readonly log: Logger
  readonly policy: DialPolicy
  /** many nodes on one machine: loopback counts as reachable, and there is no limit per address */
  readonly local: boolean
  /** set in a private network */
  readonly protector: Protector | undefined
  readonly isAllowlisted: (peer: string) => boolean
  /** whether a peer has a configured address */
  readonly isConfigured: (peer: string) => boolean
}

/** Those of the transport's shared services that one of its parts uses. */
export type NetworkContext<Name extends keyof SharedServices> = Pick<SharedServices, Name>
