import { expect, it } from 'vitest'
import { multiaddr } from '@multiformats/multiaddr'
import { startNode } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'

it('relays only for allowlisted peers once the traffic quota is exhausted', async () => {
  const [far, early, late, allowlisted] = [await rawPeer(), await rawPeer(), await rawPeer(), await rawPeer()]
  let isUsedUp = false
  const relay = await startNode({
    serveRelay: true,
    isAllowlisted: peer => peer === allowlisted.peerId,
    hasNoTrafficLeft: () => isUsedUp
  })
  await far.node.services.own.listen(`${relay.address}/p2p-circuit`)
  const address = multiaddr(`${relay.address}/p2p-circuit/p2p/${far.peerId}`)
  await early.node.dial(address)
  isUsedUp = true
  await expect(late.node.dial(address)).rejects.toThrow('PERMISSION_DENIED')
  await allowlisted.node.dial(address)
})
