import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { loadIdentity } from '../../../src/network/identity.ts'
import { readJoinCode, writeJoinCode } from '../../../src/network/join-code.ts'
import { joinCoordinator } from '../../../src/network/join-protocol.ts'
import { writeNetworkKey } from '../../../src/network/network-key.ts'
import { JoinCodes } from '../../../src/service/join-codes.ts'
import { ServiceKey } from '../../../src/service/service-key.ts'
import { startNode, tempDir } from '../support/nodes.ts'

describe('joining with a code', () => {
  it('adds an own worker only for an unexpired code of this coordinator', async () => {
    let now = Date.now()
    const added: [string, string][] = []
    const networkKey = new Uint8Array(randomBytes(32))
    const keyFile = join(await tempDir(), 'network.key')
    await writeNetworkKey(keyFile, networkKey)
    const codesOf = (key: Buffer): JoinCodes =>
      new JoinCodes({
        key: new ServiceKey(key),
        clock: { now: () => now },
        coordinator: {
          addresses: () => node.transport.addresses(),
          addOwnMachine: async (peer, name) => {
            added.push([peer, name ?? ''])
          }
        },
        networkKey
      })
    const codes = codesOf(randomBytes(32))
    const node = await startNode({ role: 'coordinator', networkKey: keyFile, joins: () => codes })
    const identity = await loadIdentity(await tempDir())
    const joining = async (code: string, name: string): Promise<unknown> =>
      await joinCoordinator(readJoinCode(code), { identity, name, signal: new AbortController().signal })

    const { code } = codes.create(60_000)
    expect(await joining(code, 'attic')).toMatchObject({ peer: node.transport.self })
    expect(await joining(code, 'cellar')).toMatchObject({ peer: node.transport.self })
    await expect(joining(codesOf(randomBytes(32)).create(60_000).code, 'thief')).rejects.toMatchObject({
      code: 'NS_E_JOIN',
      message: expect.stringContaining('did not give out this join code') as string
    })
    now += 70_000
    await expect(joining(code, 'late')).rejects.toMatchObject({
      code: 'NS_E_JOIN',
      message: expect.stringContaining('this join code expired at') as string
    })
    expect(added).toEqual([
      [identity.peerId, 'attic'],
      [identity.peerId, 'cellar']
    ])
    await expect(
      joining(writeJoinCode({ ...readJoinCode(code), networkKey: randomBytes(32) }), 'stranger')
    ).rejects.toMatchObject({ code: 'NS_E_UNREACHABLE' })
  })
})
