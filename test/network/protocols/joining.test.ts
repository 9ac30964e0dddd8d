import { randomBytes } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import { loadIdentity } from '../../../src/network/identity.ts'
import { readJoinCode, writeJoinCode } from '../../../src/network/join-code.ts'
import { joinCoordinator, JOIN_PROTOCOL } from '../../../src/network/join-protocol.ts'
import { serveJsonRequests } from '../../../src/network/json-request.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { tempDir } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'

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
})
