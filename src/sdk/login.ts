import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { type Contact, loginStatement, descriptionLine } from '../model/invitation.ts'
import { loadIdentity } from '../network/identity.ts'
import { type Invitation, readInvitation, readLoginCode } from '../network/invitation.ts'
import { nodeSigner } from '../protocol/signing.ts'
import { type Endpoint, endpointFile, peerEndpoint, readLogin } from '../api/endpoint.ts'
import type { Login } from '../service/invitations.ts'
import { hex } from '../util/hex.ts'
import { ApiClient } from './client/api-client.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { configDirectory } from '../util/paths.ts'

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
  const { id, ...contact } = readInvitation(text)
  if (!existsSync(join(workerDir, 'identity.key')))
    throw new NightshiftError('NS_E_NO_WORKER', 'this machine has never lent, so it has no earnings to spend', {
      remedy: 'run "nightshift lend INVITATION" first, or log in on the machine that lends'
    })
  const { peerId, privateKey } = await loadIdentity(workerDir)
  const signature = nodeSigner(peerId, privateKey.raw).sign(loginStatement(contact.peer, id))
  return await logIn(contact, `/v1/auth/invitations/${id}/login`, { worker: peerId, signature: hex(signature) })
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
