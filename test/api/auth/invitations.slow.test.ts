import { createHash, randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { type Contact, loginStatement } from '../../../src/model/invitation.ts'
import { loadIdentity } from '../../../src/network/identity.ts'
import { readInvitation, readLoginCode } from '../../../src/network/invitation.ts'
import { nodeSigner } from '../../../src/protocol/signing.ts'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { closePeerConnections, forwardToPeer } from '../../../src/sdk/client/peer-sockets.ts'
import { checkInvitation, logInAsLender, logInWithCode } from '../../../src/sdk/login.ts'
import { peerEndpoint, readEndpoint } from '../../../src/api/endpoint.ts'
import type { InvitationView } from '../../../src/service/invitations.ts'
import { folder } from '../../support/folder.ts'
import { type StartedNode, startNode } from '../../support/nodes.ts'

const OPTIONS = ['--no-mdns', '--no-containers']
let node: StartedNode
let owner: Nightshift
let contact: Contact

async function start(dataDir: string): Promise<void> {
  node = await startNode('coordinator', dataDir, OPTIONS)
  owner = await findCoordinator(dataDir)
  contact = { name: '', peer: node.peerId, addresses: node.addresses.map(it => it.replace(/\/p2p\/\w+$/, '')) }
}

async function invite(body: object = {}): Promise<InvitationView> {
  return await owner.post('/v1/auth/invitations', { name: 'Glacier lab', ...body })
}

async function newWorker(): Promise<{ dir: string; peer: string; sign: (bytes: Uint8Array) => string }> {
  const dir = await folder()
  const { peerId, privateKey } = await loadIdentity(dir)
  return { dir, peer: peerId, sign: bytes => nodeSigner(peerId, privateKey.raw).sign(bytes).toHex() }
}

async function userOf(client: Nightshift): Promise<string> {
  return (await client.get<{ user: { id: string } }>('/v1/auth/user')).user.id
}

async function newLoginCode(body: object = {}): Promise<string> {
  return (await owner.post<{ code: string }>('/v1/auth/login_codes', body)).code
}

const withKey = (key: string): Nightshift => new Nightshift(peerEndpoint(contact, key))
const failsWith = async (work: Promise<unknown>, code: string): Promise<void> =>
  await expect(work).rejects.toMatchObject({ code })

beforeAll(async () => await start(join(await folder(), 'coordinator')))
afterAll(async () => {
  await closePeerConnections()
  await node.stop()
})

it('serves no API to peers before the first invitation or login code', async () => {
  const { apiKey } = await owner.post<{ apiKey: string }>('/v1/auth/api_key', { name: 'local use' })
  await failsWith(userOf(withKey(apiKey)), 'NS_E_NO_COORDINATOR')
  await newLoginCode()
  expect(await userOf(withKey(apiKey))).toBe('local')
})

describe('the API over libp2p', () => {
  it('refuses the local token and an empty key', async () => {
    const token = (await readEndpoint(node.dataDir))?.token ?? ''
    for (const key of [token, '']) await failsWith(withKey(key).jobs.list({ limit: 1 }), 'NS_E_UNAUTHORIZED')
  })

  it('does not talk to another peer at the same address', async () => {
    const impostor = new Nightshift(peerEndpoint({ ...contact, peer: (await newWorker()).peer }, 'ns_secret'))
    await failsWith(userOf(impostor), 'NS_E_NO_COORDINATOR')
  })

  it('carries large bodies both ways, and more requests at once than it has streams', async () => {
    const laptop = new Nightshift(await logInWithCode(await newLoginCode()))
    const bytes = randomBytes(24 * 1024 * 1024)
    const sha256 = createHash('sha256').update(bytes).digest('hex')
    expect(await laptop.upload(Readable.from([bytes]))).toMatchObject({ sha256, size: bytes.length })
    const received = await buffer(Readable.from(await laptop.download({ sha256 }, 5)))
    expect(received.equals(bytes.subarray(5))).toBe(true)
    const users = await Promise.all(Array.from({ length: 200 }, async () => await userOf(laptop)))
    expect(new Set(users)).toEqual(new Set(['local']))
  })

  it('reports why a large upload is refused', async () => {
    await failsWith(withKey('ns_wrong').upload(Readable.from([randomBytes(8 * 1024 * 1024)])), 'NS_E_UNAUTHORIZED')
  })

  it('serves the dashboard to a browser through a loopback port', async () => {
    const { url, server } = await forwardToPeer(contact)
    try {
      expect(await (await fetch(url)).text()).toContain('<title>')
      expect((await fetch(`${url}/v1/computing/jobs`)).status).toBe(401)
    } finally {
      server.close()
    }
  })
})

describe('a login code', () => {
  it('works once', async () => {
    const code = await newLoginCode()
    expect(await userOf(new Nightshift(await logInWithCode(code)))).toBe('local')
    await failsWith(logInWithCode(code), 'NS_E_INVITATION')
  })

  it('logs in the named member, who cannot make codes or invitations', async () => {
    await owner.post('/v1/auth/users', { id: 'ana' })
    const ana = new Nightshift(await logInWithCode(await newLoginCode({ userId: 'ana' })))
    expect(await userOf(ana)).toBe('ana')
    await failsWith(ana.post('/v1/auth/login_codes', { userId: 'local' }), 'NS_E_FORBIDDEN')
    await failsWith(ana.post('/v1/auth/invitations', {}), 'NS_E_FORBIDDEN')
  })

  it('ends with the key that made it', async () => {
    const { apiKey } = await owner.post<{ apiKey: string }>('/v1/auth/api_key', { name: 'stolen' })
    const { code } = await withKey(apiKey).post<{ code: string }>('/v1/auth/login_codes', {})
    expect(readLoginCode(code).peer).toBe(node.peerId)
    const { apiKeys } = await owner.get<{ apiKeys: { id: string; name: string }[] }>('/v1/auth/api_keys')
    await owner.post(`/v1/auth/api_keys/${apiKeys.find(({ name }) => name === 'stolen')?.id}/revoke`)
    await failsWith(logInWithCode(code), 'NS_E_UNAUTHORIZED')
  })
})

describe('an invitation', () => {
  it('makes one member for each worker, who may store nothing before they have had funds', async () => {
    const { invitation } = await invite()
    const { dir } = await newWorker()
    const member = new Nightshift(await logInAsLender(invitation, dir))
    const userId = await userOf(member)
    expect(await userOf(new Nightshift(await logInAsLender(invitation, dir)))).toBe(userId)
    expect(await member.wallet.balance()).toMatchObject({ availableBalance: 0 })
    await failsWith(member.get('/v1/wallet/accounts'), 'NS_E_FORBIDDEN')
    await failsWith(member.upload(Readable.from([Buffer.from('a')])), 'NS_E_FUNDS')
    await owner.post('/v1/wallet/topup', { amount: '1', userId })
    expect(await member.upload(Readable.from([Buffer.from('a')]))).toMatchObject({ size: 1 })
  })

  it('bounds the logins of a worker that has earned nothing', async () => {
    const { invitation } = await invite()
    const { dir } = await newWorker()
    for (let i = 0; i < 5; i++) await logInAsLender(invitation, dir)
    await failsWith(logInAsLender(invitation, dir), 'NS_E_TOO_LARGE')
  })

  it("takes only the worker's own signature, made for this coordinator", async () => {
    const { id } = await invite()
    const [victim, other] = [await newWorker(), await newWorker()]
    const signatures = [other.sign(loginStatement(node.peerId, id)), victim.sign(loginStatement(other.peer, id))]
    for (const signature of signatures) {
      const login = withKey('').post(`/v1/auth/invitations/${id}/login`, { worker: victim.peer, signature })
      await failsWith(login, 'NS_E_UNAUTHORIZED')
    }
  })

  it('leaves earnings with the user to whom the operator has linked them', async () => {
    const { dir, peer } = await newWorker()
    await owner.post('/v1/wallet/links', { worker: peer, userId: 'local' })
    await failsWith(logInAsLender((await invite()).invitation, dir), 'NS_E_FORBIDDEN')
  })

  it('can be for lending only', async () => {
    const { invitation } = await invite({ spending: false })
    expect(await checkInvitation(invitation)).toMatchObject({ name: 'Glacier lab', spending: false })
    await failsWith(logInAsLender(invitation, (await newWorker()).dir), 'NS_E_FORBIDDEN')
  })

  it("puts the operator's address first", async () => {
    const { invitation } = await invite({ addresses: ['lab.example.org:4600'] })
    expect(readInvitation(invitation).addresses).toEqual(['/dns/lab.example.org/tcp/4600', ...contact.addresses])
    await failsWith(invite({ addresses: ['lab.example.org'] }), 'NS_E_USAGE')
  })

  it('stays expired or revoked after a restart, while earlier logins go on', async () => {
    const [expired, revoked, valid] = [await invite({ lifeMs: 1 }), await invite(), await invite()]
    const { dir } = await newWorker()
    const { token } = await logInAsLender(revoked.invitation, dir)
    await owner.post(`/v1/auth/invitations/${revoked.id}/revoke`)
    await node.stop()
    await start(node.dataDir)
    const { invitations } = await owner.get<{ invitations: InvitationView[] }>('/v1/auth/invitations')
    const textOf = ({ id }: InvitationView): string => invitations.find(it => it.id === id)?.invitation ?? ''
    for (const ended of [expired, revoked]) {
      await failsWith(checkInvitation(textOf(ended)), 'NS_E_INVITATION')
      await failsWith(logInAsLender(textOf(ended), dir), 'NS_E_INVITATION')
    }
    expect(await checkInvitation(textOf(valid))).toMatchObject({ peer: node.peerId })
    expect(await userOf(withKey(token))).toMatch(/^lender-/)
  })
})
