import type { Socket } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import type { Multiaddr } from '@multiformats/multiaddr'
import { tunnelByEnvironment, proxyFor, type Target } from '../../util/http/proxy.ts'
import { isConfiguredDial } from './dial-queue.ts'
import { ProxyDialError } from '../dial-errors.ts'

/** How long a direct connection is tried alone. A firewall usually drops packets, so there is no error to wait for. */
const HEAD_START_MS = 1500

/** A libp2p internal missing from its public types. */
interface TcpInternals {
  _connect: (address: Multiaddr, options: { readonly signal: AbortSignal }) => Promise<Socket>
}

/**
 * Lets the TCP transport tunnel through `HTTPS_PROXY` where there is no direct route. Only addresses that the user gave
 * are tunnelled: peers could otherwise make the proxy connect to hosts of their choice.
 */
export function fallBackToProxy(transport: object): void {
  const tcp = transport as TcpInternals
  const connect = tcp._connect.bind(tcp)
  tcp._connect = async (address, options) => {
    const [hostname = '', port = ''] = address.getComponents().map(({ value }) => value)
    const target = { protocol: 'https:', hostname, port }
    if (!isConfiguredDial(options) || !hasProxy(target)) return await connect(address, options)
    // An abort also destroys a connected socket, so each attempt has its own signal.
    const [stopDirect, stopTunnel] = [new AbortController(), new AbortController()]
    const direct = connect(address, { ...options, signal: AbortSignal.any([options.signal, stopDirect.signal]) })
    const tunnelled = tunnelAfter(direct, target, AbortSignal.any([options.signal, stopTunnel.signal]))
    try {
      const { socket, loser } = await Promise.any([
        direct.then(socket => ({ socket, loser: stopTunnel })),
        tunnelled.then(socket => ({ socket, loser: stopDirect }))
      ])
      loser.abort()
      tunnelled.then(
        late => late === socket || late.destroy(),
        () => undefined
      )
      return socket
    } catch (error) {
      const [directError, proxyError] = (error as AggregateError).errors as [Error, unknown]
      throw proxyError instanceof ProxyDialError ? proxyError : directError
    }
  }
}

function hasProxy(target: Target): boolean {
  try {
    return proxyFor(target) !== undefined
  } catch {
    // An invalid variable is reported only if the direct connection fails too.
    return true
  }
}

/** Opens a tunnel once `direct` has failed or is late. */
async function tunnelAfter(direct: Promise<Socket>, target: Target, signal: AbortSignal): Promise<Socket> {
  const failed = new Promise(resolve => void direct.catch(resolve))
  await Promise.race([failed, delay(HEAD_START_MS, undefined, { signal })])
  try {
    const socket = await tunnelByEnvironment()(target, signal)
    if (socket === undefined) throw new Error('the address is that of the proxy')
    return socket.setNoDelay().setKeepAlive(true)
  } catch (error) {
    throw signal.aborted ? error : new ProxyDialError(error)
  }
}
