import { randomBytes } from 'node:crypto'
import { generateKeyPair } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { JoinCode } from '../../src/network/join-code.ts'
import { readJoinToken, writeJoinToken } from '../../src/network/join-token.ts'
import { joinWithBackoff } from '../../src/node/ephemeral/membership.ts'
import { createLogger } from '../../src/util/logger.ts'
import { SOAK } from '../support/full.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'

const TOKENS = '/v1/computing/join-tokens'
const REFUSED = { code: 'NS_E_JOIN' }

let network: LocalNetwork
beforeAll(async () => {
  // with the per-address limits of a real coordinator
  network = await localNetwork(0, undefined, undefined, { profile: 'open', reach: { dht: false } })
})
afterAll(async () => await network.close())

async function newToken(lifeMs?: number): Promise<JoinCode> {
  return readJoinToken((await network.api.call('POST', TOKENS, { name: 'pool', lifeMs })).token as string)
}

async function join(code: JoinCode, ephemeral = true): Promise<string> {
  const privateKey = await generateKeyPair('Ed25519')
  const identity = { privateKey, peerId: peerIdFromPrivateKey(privateKey).toString() }
  const options = { identity, name: 'node', ephemeral, signal: new AbortController().signal }
  await joinWithBackoff(code, options, 280_000, createLogger('silent'))
  return identity.peerId
}

it('round-trips addresses of each kind, and rejects a damaged token', () => {
  const addresses = ['/ip4/192.0.2.7/tcp/1', '/ip6/2001:db8::7/tcp/2', '/dns/head.example.org/tcp/3']
  const token = { secret: randomBytes(32), networkKey: randomBytes(32), addresses }
  const text = writeJoinToken(token)
  expect(readJoinToken(` ${text}\r\n`)).toMatchObject(token)
  for (const damaged of [text.slice(0, 100), text.slice(0, -2), `${text}99999`])
    expect(() => readJoinToken(damaged)).toThrow(expect.objectContaining(REFUSED) as Error)
})

it('admits more simultaneous joins than one address may have connections', async () => {
  const [token, workers] = [await newToken(), SOAK ? 200 : 20]
  const joinsAsOwn = async (): Promise<unknown> =>
    (await network.api.call('GET', `/v1/computing/machines/${await join(token)}`)).machine.own as unknown
  expect(await Promise.all(Array.from({ length: workers }, joinsAsOwn))).toEqual(Array(workers).fill(true))
})

it('refuses wrong, unknown and expired tokens', async () => {
  const [token, expired] = [await newToken(), await newToken(1)]
  for (const code of [{ ...token, secret: randomBytes(32) }, { ...token, tokenId: 'other' }, expired])
    await expect(join(code)).rejects.toMatchObject(REFUSED)
})

it('revokes a worker even if it did not call itself ephemeral', async () => {
  const token = await newToken()
  const path = `/v1/computing/machines/${await join(token, false)}`
  expect((await network.api.call('GET', path)).machine).toMatchObject({ own: true })
  await network.api.call('POST', `${TOKENS}/${token.tokenId}/revoke`, {})
  expect((await network.api.call('GET', path)).machine).toMatchObject({ own: false, dismissed: true })
  await expect(join(token)).rejects.toMatchObject(REFUSED)
})

it('lets a metrics key read metrics and nothing else', async () => {
  const { apiKey, id } = await network.api.call('POST', '/v1/auth/api_key', { name: 'scaler', scope: 'metrics' })
  const status = async (path: string, body?: object): Promise<number> => {
    const headers = { authorization: `Bearer ${apiKey}`, 'content-type': 'application/json' }
    const request = body === undefined ? {} : { method: 'POST', body: JSON.stringify(body) }
    const response = await fetch(network.coordinator.apiUrl + path, { headers, ...request })
    await response.text()
    return response.status
  }
  expect(await status('/metrics')).toBe(200)
  expect(await status('/v1/computing/jobs')).toBe(403)
  expect(await status(TOKENS, { name: 'mine' })).toBe(403)
  expect(await status('/v1/auth/access_token', { apiKey })).toBe(401)
  await network.api.call('POST', `/v1/auth/api_keys/${id}/revoke`, {})
  expect(await status('/metrics')).toBe(401)
})
