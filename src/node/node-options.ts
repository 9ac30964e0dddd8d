import type { ReachOptions, TransportOptions } from '../network/transport.ts'
import type { ContainerOptions } from '../runtime/containers/owner-settings.ts'
import { VERSION } from '../util/program-files.ts'
import type { ColocatedNode } from './own-cluster.ts'
import { systemClock } from './system-services.ts'
import { PROTOCOL_VERSION } from '../model/versions.ts'

type NetworkOptions = Pick<
  TransportOptions,
  'dataDir' | 'listen' | 'peers' | 'mdns' | 'profile' | 'log' | 'onConnection'
>

export interface CommonNodeOptions extends NetworkOptions {
  readonly reach?: ReachOptions
  /** the owner's other nodes on this machine; default: none */
  readonly beside?: readonly ColocatedNode[]
  /** default: none */
  readonly containers?: ContainerOptions
}

/** The transport options that do not depend on the node's state. */
export function baseTransportOptions(
  role: TransportOptions['role'],
  { dataDir, listen, peers, mdns, profile, reach, log, onConnection }: CommonNodeOptions,
  name: () => string | undefined = () => undefined
): NetworkOptions & ReachOptions & Pick<TransportOptions, 'role' | 'hello' | 'clock'> {
  const hello: TransportOptions['hello'] = () => ({
    version: PROTOCOL_VERSION,
    role,
    agent: `nightshift/${VERSION}`,
    name: name()
  })
  return { dataDir, listen, peers, mdns, profile, ...reach, role, hello, log, onConnection, clock: systemClock }
}
