import type { Transport } from '../../src/protocol/transport.ts'

/** A transport without peers that discards what it is given to send. */
export function idleTransport(self: string): Transport {
  return {
    self,
    addresses: () => [],
    seenAt: () => [],
    reachability: () => ({ dialable: 'unknown', addresses: [] }),
    peers: () => [],
    traffic: () => 0,
    frames: () => 0,
    introductions: () => [],
    unreached: () => [],
    addPeers: () => undefined,
    removePeer: () => undefined,
    secrets: () => Promise.resolve({}),
    dialCommands: () => Promise.reject(new Error('no command jobs here')),
    peerLinks: {
      dialTracker: () => Promise.resolve(undefined),
      expect: () => [],
      connect: () => Promise.reject(new Error('no peers here'))
    },
    send: () => true,
    sendBehind: () => Promise.resolve(true),
    fetch: () => Promise.resolve(),
    hangUp: () => undefined,
    disconnect: () => undefined,
    close: () => Promise.resolve()
  }
}
