import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { loadIdentity } from '../../../src/network/identity.ts'
import { readJoinCode, writeJoinCode } from '../../../src/network/join-code.ts'
import { joinCoordinator, JOIN_PROTOCOL } from '../../../src/network/join-protocol.ts'
import { writeNetworkKey } from '../../../src/network/network-key.ts'
import { serveJsonRequests } from '../../../src/network/json-request.ts'
import { JoinCodes } from '../../../src/service/join-codes.ts'
import { ServiceKey } from '../../../src/service/service-key.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { startNode, tempDir } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'
import { SLOW } from '../../support/full.ts'

const CODE = {
  addresses: ['/ip4/192.0.2.7/tcp/4600', '/ip6/2001:db8::7/tcp/4600', '/dns4/nights.example.org/tcp/4600'],
  endsAt: 1_800_000_000,
  secret: new Uint8Array(randomBytes(16)),
  networkKey: new Uint8Array(randomBytes(32))
}

describe('a join code', () => {
  it('round-trips, even when pasted across two lines', () => {
    const text = writeJoinCode(CODE)
    expect(text).toMatch(/^[1-9A-HJ-NP-Za-km-z]+$/)
    const read = readJoinCode(` ${text.slice(0, 50)}\n${text.slice(50)} `)
    expect({ ...read, secret: new Uint8Array(read.secret) }).toEqual({
      ...CODE,
      networkKey: Buffer.from(CODE.networkKey)
    })
  })

  it('detects typos and truncation', () => {
    const text = writeJoinCode(CODE)
    const typo = `${text.slice(0, 30)}${text[30] === '7' ? '8' : '7'}${text.slice(31)}`
    for (const wrong of [typo, text.slice(0, -5), '', 'my-code', 'x'.repeat(100_000)])
      expect(() => readJoinCode(wrong)).toThrow('not a whole join code')
  })
})

describe('joining with a code', () => {
  it.each(['x', 'é'])('ignores the remedy from a peer with a forged proof of %s characters', async letter => {
    const [{ node }, identity] = [await rawPeer(), await loadIdentity(await tempDir())]
    const answer = { proof: letter.repeat(43), refusal: 'it has moved', remedy: 'join with this code instead' }
    await serveJsonRequests(node, JOIN_PROTOCOL, createLogger('silent'), async () => Promise.resolve(answer))
    const code = { addresses: node.getMultiaddrs().map(String), endsAt: CODE.endsAt, secret: CODE.secret }
    const joined = joinCoordinator(code, { identity, name: 'attic', signal: new AbortController().signal })
    await expect(joined).rejects.toThrow('another machine answers')
  })

  it.runIf(SLOW)('adds an own worker only for an unexpired code of this coordinator', async () => {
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
