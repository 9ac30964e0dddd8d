import { once } from 'node:events'
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net'
import type { Contact } from '../../model/invitation.ts'
import type { ApiDialer } from '../../network/api-dialer.ts'
import { abortable } from '../../util/deadline.ts'

/** By contact, so that all clients of one coordinator share a connection. */
const dialers = new Map<string, Promise<ApiDialer>>()

/** Opens a socket to a coordinator's API over libp2p, which is large and so loaded only now. */
export async function openPeerSocket(contact: Contact, signal?: AbortSignal): Promise<Socket> {
  const key = JSON.stringify(contact)
  const dialer = dialers.getOrInsertComputed(key, () => newDialer(contact))
  const opening = (await dialer).openSocket()
  if (signal === undefined) return await opening
  // Other requests may be waiting for the same dial, so it goes on.
  return await abortable(opening, signal).catch((error: unknown) => {
    opening.then(socket => socket.destroy()).catch(() => undefined)
    throw error
  })
}

async function newDialer(contact: Contact): Promise<ApiDialer> {
  const { ApiDialer } = await import('../../network/api-dialer.ts')
  return new ApiDialer(contact)
}

/** Serves a coordinator's API on a loopback port, for a browser. Requests still need their own credentials. */
export async function forwardToPeer(contact: Contact): Promise<{ readonly url: string; readonly server: Server }> {
  const server = createServer({ allowHalfOpen: true }, local => {
    local.on('error', () => undefined)
    openPeerSocket(contact).then(
      remote => splice(local, remote),
      () => local.destroy()
    )
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, server }
}

function splice(local: Socket, remote: Socket): void {
  if (local.destroyed) return void remote.destroy()
  remote.on('error', () => local.destroy())
  local.on('close', () => remote.destroy())
  local.pipe(remote).pipe(local)
}

/** Lets the process exit now, and not when its connections have been idle for a moment. */
export async function closePeerConnections(): Promise<void> {
  await Promise.allSettled([...dialers.values()].map(async dialer => await (await dialer).close()))
}
