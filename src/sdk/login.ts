import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { NightshiftError } from '../model/errors.ts'
import { type Contact, loginStatement, descriptionLine } from '../model/invitation.ts'
import type { KeyFile } from '../model/tab.ts'
import { type Identity, keyFromSeed, loadIdentity } from '../network/identity.ts'
import { type Invitation, readInvitation, readLoginCode } from '../network/invitation.ts'
import { nodeSigner } from '../protocol/signing.ts'
import { type Endpoint, endpointFile, peerEndpoint, readLogin } from '../api/endpoint.ts'
import type { Login } from '../service/invitations.ts'
import { tryParseJson } from '../util/json.ts'
import { ApiClient } from './client/api-client.ts'
import { readUserTextFile } from '../fs/read-text.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { configDirectory } from '../util/paths.ts'

const KeyFileSchema = Type.Object({ seed: Type.String({ pattern: '^[0-9a-f]{64}$' }), invitation: Type.String() })

/** Asks the coordinator whether an invitation still holds, which also shows that this machine reaches it. */
export async function checkInvitation(
  text: string
): Promise<Invitation & { readonly spending: boolean; readonly description?: string }> {
  const invitation = readInvitation(text)
  const path = `/v1/auth/invitations/${invitation.id}`
  const { spending, description } = await anonymousClient(invitation).get<Record<string, unknown>>(path)
  return {
    ...invitation,
    spending: spending === true,
    ...(typeof description === 'string' ? { description: descriptionLine(description) } : {})
  }
}

/** Lets a stored login follow its coordinator to new addresses. The connection proves the peer id, as before. */
export async function moveLogin({ peer, addresses }: Pick<Contact, 'peer' | 'addresses'>): Promise<void> {
  const login = await readLogin()
  if (login?.contact?.peer !== peer) return
  await replaceFile(
    endpointFile(configDirectory()),
    JSON.stringify(peerEndpoint({ ...login.contact, addresses }, login.token))
  )
}

/** Gets an API key by proving the key of the worker in `workerDir`. */
export async function logInAsLender(text: string, workerDir: string): Promise<Endpoint> {
  const invitation = readInvitation(text)
  if (!existsSync(join(workerDir, 'identity.key')))
    throw new NightshiftError('NS_E_NO_WORKER', 'this machine has never lent, so it has no earnings to spend', {
      remedy: 'run "nightshift lend INVITATION" first, or log in on the machine that lends'
    })
  return await logInWithKey(invitation, (await loadIdentity(workerDir)).privateKey)
}

/**
 * Gets an API key by proving a key that a browser has exported.
 * @param invitation replaces the one in the file
 * @throws NS_E_INPUT_UNREADABLE if it is no such file
 */
export async function logInWithKeyFile(file: string, invitation?: string): Promise<Endpoint> {
  const exported = tryParseJson(await readUserTextFile(file))
  if (!Value.Check(KeyFileSchema, exported))
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${file} is not a key that a browser has exported`, {
      remedy: "export it again on the lab's page, in the browser that has lent"
    })
  const { seed, invitation: stored }: KeyFile = exported
  return await logInWithKey(readInvitation(invitation ?? stored), keyFromSeed(Uint8Array.fromHex(seed)))
}

async function logInWithKey({ id, ...contact }: Invitation, privateKey: Identity['privateKey']): Promise<Endpoint> {
  const peerId = peerIdFromPrivateKey(privateKey).toString()
  const signature = nodeSigner(peerId, privateKey.raw).sign(loginStatement(contact.peer, id))
  return await logIn(contact, `/v1/auth/invitations/${id}/login`, { worker: peerId, signature: signature.toHex() })
}

export async function logInWithCode(text: string): Promise<Endpoint> {
  const { id: secret, ...contact } = readLoginCode(text)
  return await logIn(contact, '/v1/auth/login_codes/redeem', { secret, machine: hostname().slice(0, 64) })
}

async function logIn(contact: Contact, path: string, body: object): Promise<Endpoint> {
  const { key } = await anonymousClient(contact).post<Login>(path, body)
  if (typeof key !== 'string' || !/^[\w-]{1,256}$/.test(key))
    throw new NightshiftError('NS_E_PROTOCOL', 'the coordinator answered without a valid API key')
  return peerEndpoint(contact, key)
}

function anonymousClient({ name, peer, addresses, networkKey }: Contact): ApiClient {
  return new ApiClient(peerEndpoint({ name, peer, addresses, networkKey }, ''))
}
